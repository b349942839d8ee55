package cluster

import (
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// A node returns after the others have deleted the log entries that it needs. While it restores a
// snapshot, they write more entries than they keep after the next one. It must catch up under this
// load.
func TestNodeCatchesUpWhileOthersWrite(t *testing.T) {
	for _, where := range longtest.Some(t, 1, []string{"disk", "memory"}) {
		t.Run(where, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				dir := t.TempDir()
				w.tune = func(c *Config) {
					if where == "disk" {
						c.Dir = filepath.Join(dir, c.Name)
					}
					c.SnapshotEntries, c.SnapshotBytes = 50, 1<<10
				}
				names := []string{"c01", "c02", "c03"}
				for _, name := range names {
					w.start(name)
				}
				w.formed(names...)
				lost := w.nodes["c03"]
				w.kill("c03")
				<-lost.closed
				_ = lost.Close() // its files are free
				downAt(t, w.nodes["c01"], "c03")
				_, err := w.nodes["c01"].Propose(t.Context(), []byte(strings.Repeat("x", 100<<10)))
				require.NoError(t, err)
				end := w.load("c01", 20*time.Millisecond)
				defer end()
				time.Sleep(3 * time.Second) // snapshots are taken

				w.restoring = 3 * time.Second
				w.start("c03")
				w.formed(names...)
				end()
				w.converge(names...)
			})
		})
	}
}

// load has a node propose a command in each interval, until end is called.
func (w *world) load(name string, interval time.Duration) (end func()) {
	n := w.nodes[name]
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			n.ProposeAsync([]byte("load"), nil)
			select {
			case <-time.After(interval):
			case <-stop:
				return
			}
		}
	})
	return sync.OnceFunc(func() { close(stop); wg.Wait() })
}

// A node writes a snapshot of its own while the leader sends it a later one. When it is the leader
// itself, another node can still join.
func TestSnapshotIsOvertakenByThatOfTheLeader(t *testing.T) {
	for _, where := range []string{"disk", "memory"} {
		t.Run(where, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				dir := t.TempDir()
				w.tune = func(c *Config) {
					if where == "disk" {
						c.Dir = filepath.Join(dir, c.Name)
					}
					c.SnapshotEntries, c.SnapshotBytes = 200, 1<<10
				}
				for _, name := range []string{"c01", "c02", "c03"} {
					w.start(name)
				}
				w.formed("c01", "c02", "c03")
				slow := w.nodes["c03"]
				slow.machine.locked(func() { slow.machine.writes = 20 * time.Second })
				w.propose("c01", 200)
				time.Sleep(2 * time.Second) // it has begun
				w.net.Isolate("c03")
				w.propose("c01", 400)
				time.Sleep(2 * time.Second)
				w.net.Heal()
				w.formed("c01", "c02", "c03")
				require.Positive(t, slow.machine.restores)
				time.Sleep(20 * time.Second) // its own snapshot is complete

				w.nodes["c02"].stop(t)
				delete(w.nodes, "c02")
				w.propose("c03", 1)
				if w.leader() != slow {
					require.NoError(t, w.nodes["c01"].Yield(t.Context()))
				}
				w.start("c04")
				w.formed("c01", "c03", "c04")
				require.Same(t, slow, w.leader())
			})
		})
	}
}

// smallDisk is the network of a node whose disk has no space for a snapshot. Everything else fits.
type smallDisk struct {
	*memnet.Host
	mu      sync.Mutex
	written int // since the last snapshot was deleted
}

func (d *smallDisk) Disk() faults.Disk { return d }
func (d *smallDisk) Sync() error       { return nil }

func (d *smallDisk) Write(size int) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.written += size
	if d.written > 64<<10 {
		d.written = 0
		return 0, syscall.ENOSPC
	}
	return size, nil
}

// A node that cannot join because its disk has no space for the snapshot of the others says so.
func TestNodeWithoutRoomForASnapshotSaysSo(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		dir := t.TempDir()
		said := new(lines)
		w.tune = func(c *Config) {
			c.Dir = filepath.Join(dir, c.Name)
			c.SnapshotEntries, c.SnapshotBytes = 50, 1<<10
		}
		w.start("c01")
		w.formed("c01")
		_, err := w.nodes["c01"].Propose(t.Context(), []byte(strings.Repeat("x", 100<<10)))
		require.NoError(t, err)
		end := w.load("c01", 20*time.Millisecond)
		time.Sleep(5 * time.Second) // snapshots are taken
		end()
		disk := w.tune
		w.tune = func(c *Config) {
			disk(c)
			c.Logger = slog.New(said)
			c.Network = &smallDisk{Host: w.net.Host("c03")}
		}
		w.start("c03")
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.False(t, w.nodes["c03"].Serving())
		require.Positive(t, said.count("no space left on device"))
	})
}
