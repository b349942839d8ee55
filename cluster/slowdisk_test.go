package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// slowDisk is the network of a node whose disk takes 2 MiB a second.
type slowDisk struct{ *memnet.Host }

func (d slowDisk) Disk() faults.Disk { return d }
func (d slowDisk) Sync() error       { return nil }

func (d slowDisk) Write(size int) (int, error) {
	time.Sleep(time.Duration(size) * time.Second / (2 << 20))
	return size, nil
}

// A slow disk needs long for a large command. It must not be taken for one that does not respond,
// because all nodes would keep apart in turn, and nothing would be agreed on any more.
func TestLargeCommandOnSlowDisks(t *testing.T) {
	longtest.Only(t, "commands of many megabytes")
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		disk := w.tune
		w.tune = func(c *Config) { disk(c); c.Network = slowDisk{w.net.Host(c.Name)} }
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		_, err := w.nodes["c02"].Propose(ctx, bytes.Repeat([]byte("x"), 20<<20))
		require.NoError(t, err)
		for _, name := range names {
			require.Empty(t, falseEdges(w.nodes[name].machine), name)
		}
	})
}

// failingDisk is the network of a node whose disk may fail to sync.
type failingDisk struct {
	*memnet.Host
	faults.SoundDisk
	fails *atomic.Bool
}

func (d failingDisk) Disk() faults.Disk { return d }

func (d failingDisk) Sync() error {
	if d.fails.Load() {
		return syscall.EIO
	}
	return nil
}

// After a failed sync only a new process can find out what is in the log. The node asks for the
// restart when that helps, and its log says the same as its status.
func TestNodeAsksForARestartWhenItsDiskWorksAgain(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		var fails atomic.Bool
		var lines logLines
		onDisk(t, w)
		disk := w.tune
		w.tune = func(c *Config) {
			disk(c)
			c.Network = failingDisk{Host: w.net.Host(c.Name), fails: &fails}
			c.Logger = lines.logger()
		}
		n := w.start("c01")
		w.formed("c01")
		fails.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		for ctx.Err() == nil {
			_, _ = n.Propose(ctx, []byte("x")) // the sync may come after the answer
			time.Sleep(time.Second)
		}
		for _, needsRestart := range []bool{false, true} {
			time.Sleep(5 * time.Second)
			reason := n.Report().Reason
			require.Contains(t, reason, "restart")
			require.Equal(t, needsRestart, errs.NeedsRestart(reason), reason)
			require.Contains(t, lines.String(), reason)
			fails.Store(false)
		}
		w.kill("c01")
		time.Sleep(time.Minute) // until it has unlocked its directory
		w.start("c01")
		w.formed("c01")
	})
}

// slowSyncs is the network of a node whose disk takes its time for each write and each sync. A vote
// is simulated as one of each, and needs two syncs on a real disk.
type slowSyncs struct {
	*memnet.Host
	delay time.Duration
}

func (d slowSyncs) Disk() faults.Disk { return d }

func (d slowSyncs) Write(size int) (int, error) { return size, d.Sync() }

func (d slowSyncs) Sync() error {
	time.Sleep(d.delay)
	return nil
}

func TestElectionsWithSlowSyncs(t *testing.T) {
	const ms = time.Millisecond
	all := [][3]time.Duration{{500 * ms, 500 * ms, 500 * ms}, {150 * ms, 150 * ms, 150 * ms}, {0, 500 * ms, 500 * ms}}
	for _, delays := range all[:longtest.Or(t, 1, len(all))] {
		t.Run(fmt.Sprint(delays), func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				names := []string{"c01", "c02", "c03"}
				onDisk(t, w)
				disk := w.tune
				w.tune = func(c *Config) {
					disk(c)
					c.Bootstrap = false
					c.ExpectNodes = 3
					c.Network = slowSyncs{w.net.Host(c.Name), delays[slices.Index(names, c.Name)]}
				}
				allServe := func(after string) {
					began := time.Now()
					for _, n := range w.nodes {
						eventually(t, 4*time.Minute, n.name+" commits after "+after, func() bool {
							ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
							defer cancel()
							_, err := n.Propose(ctx, []byte("x"))
							return err == nil && n.Serving()
						})
					}
					t.Log(after, time.Since(began).Round(time.Second))
				}
				for _, after := range []string{"the first start", "a restart"} {
					w.stopAll()
					time.Sleep(10 * time.Second) // until the directories are unlocked
					for _, name := range names {
						w.start(name)
					}
					allServe(after)
				}
				require.Contains(t, w.nodes["c03"].Report().Problem, "disk")
				eventually(t, time.Minute, "a leader", func() bool { return w.leader() != nil })
				w.kill(w.leader().name)
				allServe("the leader's kill")
			})
		})
	}
}
