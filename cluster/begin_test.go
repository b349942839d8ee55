package cluster

import (
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// dyingDisk is the network of a node that writes only a few times to its disk before it is killed.
type dyingDisk struct {
	*memnet.Host
	left atomic.Int64
}

func (d *dyingDisk) Disk() faults.Disk { return d }
func (d *dyingDisk) Sync() error       { return nil }

func (d *dyingDisk) Write(size int) (int, error) {
	if d.left.Add(-1) < 0 {
		return 0, syscall.ENOSPC
	}
	return size, nil
}

// A node can be stopped while its disk has no space for the first thing that it stores.
func TestNewNodeStopsWhileItsDiskIsFull(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		disk := w.tune
		w.tune = func(c *Config) {
			disk(c)
			d := &dyingDisk{Host: w.net.Host(c.Name)}
			d.left.Store(1) // the term
			c.Network = d
			c.Join = nil
		}
		n := w.start("c01")
		time.Sleep(10 * time.Second)
		delete(w.nodes, "c01")
		n.stop(t)
	})
}

// The first node of a cluster may be killed at any moment while it creates the cluster. It must do
// it after a restart, because no other node can.
func TestFirstNodeIsKilledWhileItBegins(t *testing.T) {
	longtest.Only(t, "a new cluster for each moment")
	step := longtest.Or[int64](t, 4, 1)
	for _, names := range [][]string{{"c01"}, {"c01", "c02", "c03"}} {
		for writes := int64(1); writes < 14; writes += step {
			bubble(t, func(t *testing.T, w *world) {
				onDisk(t, w)
				disk := w.tune
				dying := &dyingDisk{Host: w.net.Host("c01")}
				dying.left.Store(writes)
				w.tune = func(c *Config) {
					disk(c)
					c.Bootstrap = false
					c.ExpectNodes = len(names)
				}
				well := w.tune
				for _, name := range names[1:] {
					w.start(name)
				}
				w.tune = func(c *Config) { well(c); c.Network = dying }
				first := w.start("c01")
				time.Sleep(5 * time.Second)
				w.kill("c01")
				<-first.closed
				_ = first.Close() // its files are free
				w.tune = well
				w.start("c01")
				time.Sleep(time.Minute)
				for _, name := range names {
					require.True(t, w.nodes[name].Serving(), "%s after %d writes: %s", name, writes,
						w.nodes[name].Status().Reason)
				}
			})
		}
	}
}

func TestClusterOfOneOnLoopbackServesSoon(t *testing.T) {
	if listed != nil {
		t.Skip("only gossip can tell that no other node knows this one")
	}
	for _, expectNodes := range []int{0, 1} {
		bubble(t, func(t *testing.T, w *world) {
			onDisk(t, w)
			disk := w.tune
			w.tune = func(c *Config) {
				disk(c)
				c.Join = nil
				c.AdvertiseIP = "127.0.0.1"
				c.Bootstrap = expectNodes == 0
				c.ExpectNodes = expectNodes
			}
			n := w.start("c01")
			eventually(t, 300*time.Millisecond, "the new node serves", n.Serving)
			n.stop(t)
			n = w.start("c01")
			eventually(t, 100*time.Millisecond, "it serves after a restart", n.Serving)
		})
	}
}
