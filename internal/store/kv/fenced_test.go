package kv

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// acceptingStore is a store that accepts all operations, except those for the Spaces in stale.
type acceptingStore struct {
	FencedStorage
	stale []string
}

func (s *acceptingStore) CommitFenced(context.Context, []Op, map[string]Fence) ([]string, error) {
	return s.stale, nil
}

// A write to the shared store may be followed by a deduplication record in the replicated log.
// Whoever waits for the store also waits for this record, even if nothing else has to be stored.
func TestStoreWaitsForDedupRecords(t *testing.T) {
	store := new(acceptingStore)
	w := NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)
	var committed []*ack.Pending
	var recorded [][]byte
	w.proposeDedup = func(records [][]byte, wait *ack.Pending) {
		wait.Add()
		committed = append(committed, wait)
		recorded = append(recorded, records...)
	}
	w.stale = func(_ []StaleSpace, done func(packets.ReasonCode)) { done(packets.Success) }
	results := make(chan packets.ReasonCode, 3)
	wait := func() {
		a := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		w.Await(a)
		a.Finish(packets.Success)
	}
	wait()
	require.Equal(t, packets.Success, <-results, "there is nothing to wait for")

	w.Write("session/x", Fence{Epoch: 1}, []byte("old"))
	w.Write("session/x", Fence{Epoch: 2}, []byte("record"), Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, w.commit(t.Context()))
	require.Equal(t, [][]byte{[]byte("record")}, recorded,
		"what was written before the session came here the last time is cancelled")
	wait()
	require.False(t, w.commit(t.Context()))
	require.Empty(t, results)
	committed[0].Finish(packets.Success)
	require.Equal(t, packets.Success, <-results)
	require.Equal(t, packets.Success, <-results)

	store.stale = []string{"session/x"}
	w.Write("session/x", Fence{Epoch: 2}, []byte("refused"),
		Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, w.commit(t.Context()))
	require.Equal(t, packets.Success, <-results)
	require.Len(t, recorded, 1)

	store.stale = nil
	w.Write("session/x", Fence{Epoch: 3}, []byte("fails"))
	wait()
	require.False(t, w.commit(t.Context()))
	committed[1].Finish(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
}

// A node that is cut off from the others may have lost a session without knowing it. The store then
// refuses the session's messages. Whoever waits for them later must not take them for stored.
func TestStoreWaitsForTheReasonOfARefusal(t *testing.T) {
	store := &acceptingStore{stale: []string{"session/x"}}
	w := NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)
	var found func(packets.ReasonCode)
	w.stale = func(_ []StaleSpace, done func(packets.ReasonCode)) { found = done }
	results := make(chan packets.ReasonCode, 3)
	later := func(enqueue func(*ack.Pending)) {
		a := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		enqueue(a)
		require.False(t, w.commit(t.Context()))
	}
	w.Write("session/x", Fence{Epoch: 1}, []byte("refused"))
	require.False(t, w.commit(t.Context()))
	later(w.Enqueue)
	later(func(a *ack.Pending) { w.Await(a); a.Finish(packets.Success) })
	require.Empty(t, results)
	found(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
	require.Equal(t, packets.ServerUnavailable, <-results)
	later(w.Enqueue)
	require.Equal(t, packets.Success, <-results)
}

// narrowStore is a store that can be sent only so many bytes within FailureTimeout.
type narrowStore struct {
	FencedStorage
	bytes int
}

func (s *narrowStore) CommitFenced(ctx context.Context, ops []Op, _ map[string]Fence) ([]string, error) {
	select {
	case <-time.After(FailureTimeout * time.Duration(sizeOf(ops)) / time.Duration(s.bytes)):
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// The link to the shared store is too slow for one large commit. The journal must commit less at a
// time. Otherwise the node could store nothing any more.
func TestJournalIsStoredOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewFencedWriter(&narrowStore{bytes: maxCommitBytes / 10}, slog.New(slog.DiscardHandler), nil, nil)
		w.proposeDedup = func([][]byte, *ack.Pending) {}
		for i := range 2 * maxCommitBytes >> 14 {
			w.Write(strconv.Itoa(i), Fence{Epoch: 1}, nil,
				Op{Key: []byte{1}, Value: make([]byte, 1<<14)})
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { w.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		time.Sleep(40 * FailureTimeout)
		w.mu.Lock()
		left := w.bytes
		fails := w.health.fails()
		w.mu.Unlock()
		require.Zero(t, left)
		require.False(t, fails)
	})
}

// A session gives its held messages new numbers. If only some of these changes were stored, its
// next owner would find the messages in another order, and one of them twice.
func TestAtomicGroupIsNotDividedOverASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &narrowStore{bytes: 2 * maxSharedCommitBytes}
		w := NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)
		w.proposeDedup = func([][]byte, *ack.Pending) {}
		write := func(n int) {
			for i := range n {
				op := Op{Key: []byte{byte(i)}, Value: make([]byte, maxSharedCommitBytes/4)}
				w.Write("m", Fence{Epoch: 1}, nil, op)
			}
		}
		write(1)
		w.JoinAtomic()
		write(20)
		w.EndAtomic()
		write(2)
		require.True(t, w.commit(t.Context()))
		require.Len(t, w.units, 2)
	})
}

// The queue of one session is written at once, and needs longer than FailureTimeout. The commit
// must get more time. Otherwise the node could store nothing any more. A node that stops does not
// wait that long.
func TestLargeSessionIsStoredOverASlowLink(t *testing.T) {
	for _, stops := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := NewFencedWriter(&narrowStore{bytes: maxCommitBytes / 8}, slog.New(slog.DiscardHandler), nil, nil)
			w.proposeDedup = func([][]byte, *ack.Pending) {}
			w.Write("m", Fence{Epoch: 1}, nil, Op{Key: []byte{1}, Value: make([]byte, maxCommitBytes)})
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			wg.Go(func() { w.Run(ctx) })
			if stops {
				time.Sleep(9 * FailureTimeout) // the fourth attempt has begun
			} else {
				time.Sleep(40 * FailureTimeout)
			}
			cancel()
			began := time.Now()
			wg.Wait()
			require.Equal(t, stops, w.bytes > 0)
			require.LessOrEqual(t, time.Since(began), 2*FailureTimeout)
		})
	}
}

// A session needs more than maxTimeoutFactor times the time limit.
func TestLargeSessionIsStoredOverAVerySlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &narrowStore{bytes: maxCommitBytes / (3 * maxTimeoutFactor)}
		w := NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)
		w.Write("m", Fence{Epoch: 1}, nil, Op{Key: []byte{1}, Value: make([]byte, maxCommitBytes)})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { w.Run(ctx) })
		time.Sleep(10 * maxTimeoutFactor * FailureTimeout)
		cancel()
		wg.Wait()
		require.Zero(t, w.bytes)
	})
}
