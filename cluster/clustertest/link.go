package clustertest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
)

// The two hosts on the network of a Link.
const (
	nearEnd = "near"
	farEnd  = "far"
)

// Link is a wide-area connection to a broker or a cluster, such as the uplink of a [Site] or the
// line between two regions. It starts without latency and without a limit on its bandwidth. All
// methods may be called concurrently.
type Link struct {
	net *memnet.Network
	to  func(context.Context) (net.Conn, error)

	mu     sync.Mutex      // held to start a relay, and to end open
	open   context.Context //nolint:containedctx // it ends with the test
	relays sync.WaitGroup
}

// NewLink returns a link to whatever the function connects to, such as [Site.DialContext] or a real
// server. Its connections are closed at the end of the test.
func NewLink(t testing.TB, to func(context.Context) (net.Conn, error)) *Link {
	open, shut := context.WithCancel(context.Background())
	l := &Link{net: memnet.New(1), to: to, open: open}
	t.Cleanup(func() {
		l.mu.Lock()
		shut()
		l.mu.Unlock()
		l.net.Heal()
		l.net.Kill(nearEnd)
		l.relays.Wait()
	})
	return l
}

// Link returns a new link to the cluster. Like a load balancer, it gives each connection to the
// next node that serves clients. [Cluster.Heal] does not affect it.
func (c *Cluster) Link() *Link { return NewLink(c.t, c.dialAny) }

var errNoNodeServes = errors.New("clustertest: no node serves clients")

func (c *Cluster) dialAny(ctx context.Context) (net.Conn, error) {
	c.mu.Lock()
	nodes, first := c.nodes, c.dials
	c.dials++
	c.mu.Unlock()
	for offset := range nodes {
		i := (first + offset) % len(nodes)
		if !nodes[i].Status().Serving {
			continue
		}
		if conn, err := c.reach(ctx, i, mqttPort); err == nil {
			return conn, nil
		}
	}
	return nil, errNoNodeServes
}

// Dial connects over the link, and ignores the address. It is meant for the field Dial of
// mqtt.Config. If a bridge of a node or a site calls it, the connection ends when that node or site
// is killed.
func (l *Link) Dial(ctx context.Context, _ string) (net.Conn, error) {
	return dialIn(shoal.BrokerOf(ctx), func() (net.Conn, error) {
		near, far, err := l.cross(ctx)
		if err != nil {
			return nil, err
		}
		server, err := l.to(ctx)
		if err == nil {
			err = l.relay(far, server)
		}
		if err != nil {
			_ = near.Close()
			_ = far.Close()
			return nil, err
		}
		return near, nil
	})
}

// cross returns both ends of a new connection. It waits while the link is cut.
func (l *Link) cross(ctx context.Context) (near, far net.Conn, err error) {
	listener, err := l.net.Host(farEnd).Listen(":0")
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = listener.Close() }()
	near, err = l.net.Host(nearEnd).Dial(ctx, listener.Addr().String())
	if err != nil {
		return nil, nil, err
	}
	far, err = listener.Accept()
	return near, far, err
}

// relay starts to copy between two connections, and closes both when one of them ends.
func (l *Link) relay(a, b net.Conn) error {
	closeBoth := func() {
		_ = a.Close()
		_ = b.Close()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open.Err() != nil {
		closeBoth()
		return net.ErrClosed
	}
	release := context.AfterFunc(l.open, closeBoth)
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // the other end learns only that the connection has ended
		release()
		closeBoth()
	}
	l.relays.Go(func() { pass(a, b) })
	l.relays.Go(func() { pass(b, a) })
	return nil
}

// Cut interrupts the link in both directions until [Link.Heal]. Its connections stall, and are
// reset after [memnet.StreamTimeout].
func (l *Link) Cut() { l.net.Partition([]string{nearEnd}, []string{farEnd}) }

// Heal ends a [Link.Cut]. The settings of [Link.Narrow] remain.
func (l *Link) Heal() { l.net.Heal() }

// Narrow sets the bandwidth of each direction, which all connections share, and the round-trip
// time. It applies to what is written from now on. Zero means no limit and no latency.
func (l *Link) Narrow(bitsPerSecond int, roundTrip time.Duration) {
	for _, way := range [][2]string{{nearEnd, farEnd}, {farEnd, nearEnd}} {
		l.net.SetSpeed(way[0], way[1], (bitsPerSecond+7)/8)
		l.net.SetDelay(way[0], way[1], roundTrip/2)
	}
}
