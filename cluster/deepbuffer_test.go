package cluster

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// buffered is the network of a node whose connections carry 5 MiB a second, and take 4 MiB in
// advance, as the operating system does.
type buffered struct{ *memnet.Host }

func (n buffered) Dial(ctx context.Context, addr string) (net.Conn, error) {
	inner, err := n.Host.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := &bufferedConn{Conn: inner, queue: make(chan []byte, 64), closed: make(chan struct{})}
	go c.send()
	return c, nil
}

type bufferedConn struct {
	net.Conn
	queue  chan []byte
	closed chan struct{}
	once   sync.Once
}

func (c *bufferedConn) send() {
	for {
		select {
		case b := <-c.queue:
			time.Sleep(time.Duration(len(b)) * time.Second / (5 << 20))
			if _, err := c.Conn.Write(b); err != nil {
				return
			}
		case <-c.closed:
			return
		}
	}
}

func (c *bufferedConn) Write(b []byte) (n int, err error) {
	for n < len(b) {
		part := bytes.Clone(b[n:min(n+64<<10, len(b))])
		select {
		case c.queue <- part:
			n += len(part)
		case <-c.closed:
			return n, net.ErrClosed
		}
	}
	return n, nil
}

func (c *bufferedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// While a node sends a large command to the leader, it continues to renew its lease. While the
// leader sends it to the others, these continue to hear the leader.
func TestLargeCommandDoesNotCostTheLease(t *testing.T) {
	longtest.Only(t, "commands of many megabytes")
	for _, overGRPC := range []bool{false, true} {
		t.Run(fmt.Sprintf("RaftOverGRPC=%v", overGRPC), func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				w.tune = func(c *Config) {
					c.Network = buffered{w.net.Host(c.Name)}
					c.RaftOverGRPC = overGRPC
				}
				names := []string{"c01", "c02", "c03"}
				for _, name := range names {
					w.start(name)
				}
				w.formed(names...)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				for _, name := range names {
					_, err := w.nodes[name].Propose(ctx, bytes.Repeat([]byte("x"), 30<<20))
					require.NoError(t, err, name)
					require.Empty(t, falseEdges(w.nodes[name].machine), name)
				}
			})
		})
	}
}
