package cluster

import (
	"bytes"
	"context"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// narrow is the network of a node whose connections carry 1 MiB a second.
type narrow struct{ *memnet.Host }

func (n narrow) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Host.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return narrowConn{c}, nil
}

type narrowConn struct{ net.Conn }

func (c narrowConn) Write(b []byte) (n int, err error) {
	const part = 64 << 10
	for n < len(b) && err == nil {
		k := min(part, len(b)-n)
		time.Sleep(time.Duration(k) * time.Second / (1 << 20))
		k, err = c.Conn.Write(b[n : n+k])
		n += k
	}
	return n, err
}

// A large command needs longer over a narrow link than raft waits for the answer to a request, and
// than a node waits for the leader. It must be agreed on nevertheless, or nothing ever would be
// again, because it is proposed until it is applied.
func TestLargeCommandOverNarrowLinks(t *testing.T) {
	longtest.Only(t, "megabytes on narrow links")
	if testing.Short() {
		t.Skip("commands of many megabytes")
	}
	bubble(t, func(t *testing.T, w *world) {
		w.tune = func(c *Config) { c.Network = narrow{w.net.Host(c.Name)} }
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for _, name := range names { // the leader, and others
			_, err := w.nodes[name].Propose(ctx, bytes.Repeat([]byte("x"), 12<<20))
			require.NoError(t, err, name)
		}
		w.formed(names...)
	})
}

// The leader stands still while it sends a snapshot to a node that has been offline. That node must
// not wait for the rest, because its vote is needed for a new leader.
func TestLeaderStandsStillWhileItSendsASnapshot(t *testing.T) {
	longtest.Only(t, "a large snapshot on narrow links")
	if testing.Short() {
		t.Skip("commands of many megabytes")
	}
	bubble(t, func(t *testing.T, w *world) {
		dir := t.TempDir()
		w.tune = func(c *Config) {
			c.Network = narrow{w.net.Host(c.Name)}
			c.Dir = filepath.Join(dir, c.Name)
			c.SnapshotEntries, c.SnapshotBytes = 50, 1<<10
		}
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		away := w.nodes["c03"]
		w.kill("c03")
		<-away.closed
		_ = away.Close() // its files are free
		downAt(t, w.nodes["c01"], "c03")
		_, err := w.nodes["c01"].Propose(t.Context(), bytes.Repeat([]byte("x"), 12<<20))
		require.NoError(t, err)
		end := w.load("c01", 20*time.Millisecond)
		time.Sleep(5 * time.Second) // snapshots are taken
		end()

		leader := w.leader().name
		w.start("c03")
		time.Sleep(6 * time.Second)
		require.False(t, w.nodes["c03"].Serving(), "it still gets the snapshot")
		w.net.Pause(leader)
		defer w.net.Resume(leader)
		rest := slices.DeleteFunc(names, func(name string) bool { return name == leader })
		eventually(t, time.Minute, "the others serve", func() bool {
			return w.nodes[rest[0]].Serving() && w.nodes[rest[1]].Serving()
		})
	})
}
