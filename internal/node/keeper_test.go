package node

import (
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/growth"
	"github.com/shoalmq/shoal/internal/kv"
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

func (s *emptyStore) CommitFenced(context.Context, []kv.Op, map[string]kv.Fence) ([]string, error) {
	return nil, s.err()
}

func (s *emptyStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return s.err()
}

// keeping returns a node with a number of bans that is the keeper.
func keeping(t testing.TB, store kv.FencedStorage, bans int) *clusterNode {
	n := newAgreed(t).n
	shareLog(n, kv.NewFencedWriter(store, n.Log(), nil, func([][]byte, *ack.Pending) {}))
	*n.Mirror().Internals().Fence = kv.Fence{Epoch: 1, Step: 1}
	for i := range bans {
		n.b.BanList().Put(admission.Ban{ClientID: strconv.Itoa(i)})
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
				k := keeping(b, new(emptyStore), bans).Mirror()
				b.StartTimer()
				require.NoError(b, k.Internals().Resync(b.Context()))
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(bans), "ns/ban")
		})
	}
}

func TestKeeperLevelGrowsWithWhatThereIs(t *testing.T) {
	growth.Linear(t, 400, func(bans int) func() {
		k := keeping(t, new(emptyStore), bans).Mirror()
		return func() {
			require.NoError(t, k.Internals().Resync(t.Context()))
			require.Len(t, (*k.Internals().Log).Writer.Internals().Units, bans)
		}
	})
}

// While the store fails, the keeper's pending changes have a limited size. When the store works
// again, it gets all of them.
func TestKeeperWritesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(emptyStore)
		store.away.Store(true)
		k := keeping(t, store, 3).Mirror()
		j := *k.Internals().Log
		var cancel context.CancelFunc
		*k.Internals().N.Internals().Context, cancel = context.WithCancel(t.Context())
		*k.Internals().Ready = true
		done := make(chan struct{}, 2)
		go func() { j.Run(k.Internals().N.Context()); done <- struct{}{} }()
		go func() { k.Internals().Run(); done <- struct{}{} }()
		defer func() { cancel(); <-done; <-done }()
		for i := range 300 {
			k.Apply(func() []kv.Op {
				return []kv.Op{{
					Space: kv.SpaceRetained, Key: []byte(strconv.Itoa(i)),
					Value: make([]byte, 1<<20),
				}}
			})
			time.Sleep(time.Second)
			j.Writer.Internals().Mu.Lock()
			require.LessOrEqual(t, j.Writer.Internals().Bytes, kv.MaxPendingBytes+2<<20)
			j.Writer.Internals().Mu.Unlock()
		}
		k.Internals().Mu.Lock()
		require.False(t, *k.Internals().Ready)
		require.Positive(t, k.Internals().Missed)
		k.Internals().Mu.Unlock()
		store.away.Store(false)
		time.Sleep(10 * time.Second)
		k.Internals().Mu.Lock()
		require.True(t, *k.Internals().Ready)
		k.Internals().Mu.Unlock()
	})
}
