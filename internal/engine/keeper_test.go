package engine

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/growth"
)

// emptyStore is a shared Storage that stores nothing.
type emptyStore struct {
	heldStore
	away atomic.Bool
}

func (s *emptyStore) err() error {
	if s.away.Load() {
		return errors.New("no connection")
	}
	return nil
}

func (s *emptyStore) CommitFenced(context.Context, []Op, map[string]Fence) ([]string, error) {
	return nil, s.err()
}

func (s *emptyStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return s.err()
}

// keeping returns a node with a number of bans that is the keeper.
func keeping(t testing.TB, store FencedStorage, bans int) *clusterNode {
	n := newAgreed(t).n
	shareLog(n, newFencedWriter(store, n.log, nil, func([][]byte, *pending) {}))
	n.mirror.fence = Fence{Epoch: 1, Step: 1}
	for i := range bans {
		n.b.banList.put(Ban{ClientID: strconv.Itoa(i)})
	}
	return n
}

// BenchmarkKeeperLevel measures how long it takes to compare the store with the replicated state
// and to correct it.
func BenchmarkKeeperLevel(b *testing.B) {
	for _, bans := range []int{1000, 10_000, 100_000} {
		b.Run(strconv.Itoa(bans), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				k := keeping(b, new(emptyStore), bans).mirror
				b.StartTimer()
				require.NoError(b, k.resync(b.Context()))
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(bans), "ns/ban")
		})
	}
}

func TestKeeperLevelGrowsWithWhatThereIs(t *testing.T) {
	growth.Linear(t, 400, func(bans int) func() {
		k := keeping(t, new(emptyStore), bans).mirror
		return func() {
			require.NoError(t, k.resync(t.Context()))
			require.Len(t, k.log.units, bans)
		}
	})
}

// While the store fails, the keeper's pending changes have a limited size. When the store works
// again, it gets all of them.
func TestKeeperWritesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(emptyStore)
		store.away.Store(true)
		k := keeping(t, store, 3).mirror
		j := k.log
		var cancel context.CancelFunc
		k.n.context, cancel = context.WithCancel(t.Context())
		k.ready = true
		done := make(chan struct{}, 2)
		go func() { j.run(k.n.context); done <- struct{}{} }()
		go func() { k.run(); done <- struct{}{} }()
		defer func() { cancel(); <-done; <-done }()
		for i := range 300 {
			k.apply(func() []Op {
				return []Op{{
					Space: spaceRetained, Key: []byte(strconv.Itoa(i)),
					Value: make([]byte, 1<<20),
				}}
			})
			time.Sleep(time.Second)
			j.mu.Lock()
			require.LessOrEqual(t, j.bytes, maxPendingBytes+2<<20)
			j.mu.Unlock()
		}
		k.mu.Lock()
		require.False(t, k.ready)
		require.Positive(t, k.missed)
		k.mu.Unlock()
		store.away.Store(false)
		time.Sleep(10 * time.Second)
		k.mu.Lock()
		require.True(t, k.ready)
		k.mu.Unlock()
	})
}
