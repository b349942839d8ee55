//go:build integration

package durability_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// startStray starts a node that has the same store, and is a cluster of its own.
func startStray(t *testing.T, s *clustertest.SharedStorage, disposable bool) *clustertest.Cluster {
	t.Helper()
	c := clustertest.New(t, 0, clustertest.WithSharedStorage(s),
		clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Disposable = disposable }))
	c.StartAgain(c.AddStopped())
	return c
}

// readyWithin returns the result of Ready.
func readyWithin(c *clustertest.Cluster, node int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return c.Node(node).Broker().Ready(ctx)
}

// leaveSession leaves a persistent session that has subscribed to "t".
func leaveSession(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(3600))
	sub.Subscribe(1, "t")
	sub.Disconnect()
}

// A second cluster waits while the first one lives, whatever happens to the store, and starts at
// once when that has stopped.
func TestSecondClusterWaitsForTheLease(t *testing.T) {
	for _, disposable := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := clustertest.NewSharedStorage()
			blue := clustertest.New(t, 3, clustertest.WithSharedStorage(s))
			leaveSession(t, blue)
			green := startStray(t, s, disposable)
			require.ErrorContains(t, readyWithin(green, 0, 15*time.Second), "node c01 holds the lease")

			for _, outage := range []func(){s.Hang, func() { s.FailWrites(errors.New("full")) }, s.Empty} {
				outage()
				for range 30 {
					time.Sleep(500 * time.Millisecond)
					require.NoError(t, readyWithin(blue, 1, time.Millisecond))
				}
				s.Resume()
				s.FailWrites(nil)
				require.ErrorContains(t, readyWithin(green, 0, 6*time.Second), "another cluster")
			}

			require.False(t, mqtt.Connect(t, blue, 1, "pub", mqtt.Clean).Publish(1, "t", "x").IsError())
			for node := range 3 {
				blue.Stop(node)
			}
			require.NoError(t, readyWithin(green, 0, 2*time.Second))
			mqtt.Connect(t, green, 0, "sub", mqtt.Expiry(3600)).ExpectPublish("t", "x")
		})
	}
}

// Nodes return with their disks after another cluster has used the store.
func TestSupersededClusterStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		blue := clustertest.New(t, 1, clustertest.WithSharedStorage(s), clustertest.WithDisk())
		leaveSession(t, blue)
		blue.Kill(0)
		green := startStray(t, s, false)
		require.NoError(t, readyWithin(green, 0, 15*time.Second))
		blue.StartAgain(0)
		require.ErrorContains(t, readyWithin(blue, 0, 15*time.Second), "a later cluster has used the store")
		require.False(t, mqtt.Connect(t, green, 0, "pub", mqtt.Clean).Publish(1, "t", "x").IsError())

		green.Stop(0)
		blue.Stop(0)
		blue.Wipe(0)
		blue.Restart(0)
		mqtt.Connect(t, blue, 0, "sub", mqtt.Expiry(3600)).ExpectPublish("t", "x")
	})
}

// A cluster that could not renew its lease finds that another one has started.
func TestClusterThatMissedItsRenewalsStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		blue := clustertest.New(t, 1, clustertest.WithSharedStorage(s))
		client := mqtt.Connect(t, blue, 0, "x", mqtt.Clean)
		s.Hold("c01")
		green := clustertest.New(t, 0, disposables(s)...)
		green.AddStopped() // it would have the name of the node that is held
		green.Add()
		s.Resume()
		time.Sleep(2 * time.Second)
		require.ErrorContains(t, readyWithin(blue, 0, time.Second), "a later cluster has used the store")
		client.AwaitEnd()
		require.NoError(t, readyWithin(green, 1, time.Millisecond))
	})
}

// Nodes that try to start at the same moment, over slow links, get one generation in all.
func TestOneOfManyAcquiresTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 200 {
			s := clustertest.NewSharedStorage()
			var winners atomic.Int32
			var all sync.WaitGroup
			for range 4 {
				l := lease.New(lease.Config{Store: jitteryStore{s.Storage("any")}}, &lease.Gate{
					Losses: func() (_, _ time.Time) { return time.Time{}, time.Time{} },
				})
				all.Go(func() {
					for winners.Load() == 0 {
						if err := l.Update(t.Context(), lease.Record{}, false); err != nil {
							t.Error(err)
							return
						}
						if _, _, err := l.Acquire(t.Context(), 0); err == nil {
							winners.Add(1)
						}
						time.Sleep(rand.N(50 * time.Millisecond))
					}
				})
			}
			all.Wait()
			require.EqualValues(t, 1, winners.Load())
		}
	})
}

// jitteryStore is a store for package lease whose commits take a random time.
type jitteryStore struct{ shoal.FencedStorage }

func (s jitteryStore) Commit(ctx context.Context, ops []kv.Op) error {
	time.Sleep(rand.N(5 * time.Millisecond))
	defer time.Sleep(rand.N(5 * time.Millisecond))
	public := make([]shoal.Op, 0, len(ops))
	for _, op := range ops {
		public = append(public, shoal.Op{Space: op.Space, Key: op.Key, Value: op.Value})
	}
	return s.FencedStorage.Commit(ctx, public)
}

// CommitFenced ignores the Fences, so that the claims alone must keep the nodes apart.
func (s jitteryStore) CommitFenced(ctx context.Context, ops []kv.Op, _ map[string]kv.Fence,
) ([]string, error) {
	return nil, s.Commit(ctx, ops)
}
