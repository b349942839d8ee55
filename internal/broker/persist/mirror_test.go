package persist

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/growth"
)

// stubCluster is a cluster in which nothing happens.
type stubCluster struct{ membership.Replicator }

func (stubCluster) Self() (membership.Node, error) { return membership.Node{Name: "self"}, nil }

func (stubCluster) Serving() bool { return true }

func (stubCluster) ProposeAsync([]byte, func(any, error)) {}

// newMember returns a node that is the only one of its cluster, and stops with the test.
func newMember(t testing.TB, cluster membership.Replicator) *membership.Member {
	t.Helper()
	m := membership.NewMember(membership.Options{
		Cluster: cluster, State: fsm.New(nil), Logger: slog.New(slog.DiscardHandler),
	})
	m.Internals().SetContext(t.Context())
	t.Cleanup(func() { m.Internals().Spawned.Await(context.Background()) })
	return m
}

// emptyStore is a shared Storage that stores nothing.
type emptyStore struct {
	kv.FencedStorage
	unavailable atomic.Bool
}

func (s *emptyStore) err() error {
	if s.unavailable.Load() {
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

func (*emptyStore) Spaces(context.Context, string, func(space string) error) error { return nil }

// newTestWriter returns the mirror writer of a cluster that has a number of bans.
func newTestWriter(t testing.TB, store kv.FencedStorage, count int) *Mirror {
	t.Helper()
	list := new(bans.List)
	for i := range count {
		list.Put(bans.Ban{ClientID: strconv.Itoa(i)})
	}
	m := newMember(t, stubCluster{})
	m.State().Facts().Store.Sessions = membership.SessionsInStore
	log := kv.NewFencedWriter(store, m.Log(), nil, func([][]byte, *ack.Pending) {})
	messages := new(retain.Store)
	now := func() int64 { return time.Now().UnixNano() }
	messages.Init(new(limits.Accounts), now, func() bool { return true })
	w := NewMirror(m, kv.NewSharedWriter(log), messages, list, new(table.State), now)
	w.fence = kv.Fence{Epoch: 1, Step: 1}
	return w
}

// BenchmarkResync measures how long it takes to compare the store with the replicated state and to
// correct it.
func BenchmarkResync(b *testing.B) {
	for _, count := range []int{1000, 10_000, 100_000} {
		b.Run(strconv.Itoa(count), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				w := newTestWriter(b, new(emptyStore), count)
				b.StartTimer()
				require.NoError(b, w.resync(b.Context()))
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(count), "ns/ban")
		})
	}
}

func TestResyncTakesLinearTime(t *testing.T) {
	growth.Linear(t, 400, func(count int) func() {
		w := newTestWriter(t, new(emptyStore), count)
		return func() {
			require.NoError(t, w.resync(t.Context()))
			require.Len(t, w.shared.Lane("").Writer.Internals().Units(), count)
		}
	})
}

// While the store fails, the mirror writer's pending changes have a limited size. When the store
// works again, it gets all of them.
func TestPendingWritesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(emptyStore)
		store.unavailable.Store(true)
		w := newTestWriter(t, store, 3)
		j := w.shared.Lane("")
		cancel := *w.member.Internals().Cancel
		w.ready = true
		done := make(chan struct{}, 2)
		go func() { j.Run(w.member.Context()); done <- struct{}{} }()
		go func() { w.run(); done <- struct{}{} }()
		defer func() { cancel(); <-done; <-done }()
		for i := range 300 {
			w.Apply(func() []kv.Op {
				return []kv.Op{{
					Space: kv.SpaceRetained, Key: []byte(strconv.Itoa(i)),
					Value: make([]byte, 1<<20),
				}}
			})
			time.Sleep(time.Second)
			j.Writer.Internals().Mu.Lock()
			require.LessOrEqual(t, j.Writer.Internals().Bytes(), kv.MaxPendingBytes+2<<20)
			j.Writer.Internals().Mu.Unlock()
		}
		w.mu.Lock()
		require.False(t, w.ready)
		require.Positive(t, w.missed)
		w.mu.Unlock()
		store.unavailable.Store(false)
		time.Sleep(10 * time.Second)
		w.mu.Lock()
		require.True(t, w.ready)
		w.mu.Unlock()
	})
}
