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

	"github.com/shoalmq/shoal/internal/ack"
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

// A write to the shared store may be followed by a note in the replicated log. Whoever waits for
// the store also waits for this note, even if nothing else has to be stored.
func TestStoreWaitsForNotes(t *testing.T) {
	store := new(acceptingStore)
	j := NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)
	var agreed []*ack.Pending
	var noted [][]byte
	j.proposeDedup = func(notes [][]byte, wait *ack.Pending) {
		wait.Add()
		agreed, noted = append(agreed, wait), append(noted, notes...)
	}
	j.stale = func(_ []StaleSpace, done func(packets.ReasonCode)) { done(packets.Success) }
	results := make(chan packets.ReasonCode, 3)
	wait := func() {
		a := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		j.Await(a)
		a.Finish(packets.Success)
	}
	wait()
	require.Equal(t, packets.Success, <-results, "there is nothing to wait for")

	j.Write("session/x", Fence{Epoch: 1}, []byte("old"))
	j.Write("session/x", Fence{Epoch: 2}, []byte("note"), Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, j.commit(t.Context()))
	require.Equal(t, [][]byte{[]byte("note")}, noted,
		"what was written before the session came here the last time is void")
	wait()
	require.False(t, j.commit(t.Context()))
	require.Empty(t, results)
	agreed[0].Finish(packets.Success)
	require.Equal(t, packets.Success, <-results)
	require.Equal(t, packets.Success, <-results)

	store.stale = []string{"session/x"}
	j.Write("session/x", Fence{Epoch: 2}, []byte("refused"),
		Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, j.commit(t.Context()))
	require.Equal(t, packets.Success, <-results)
	require.Len(t, noted, 1)

	store.stale = nil
	j.Write("session/x", Fence{Epoch: 3}, []byte("fails"))
	wait()
	require.False(t, j.commit(t.Context()))
	agreed[1].Finish(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
}

// A node that is cut off from the others may have lost a session without knowing it. The store then
// refuses the session's messages. Whoever waits for them later must not take them for stored.
func TestStoreWaitsForTheReasonOfARefusal(t *testing.T) {
	store := &acceptingStore{stale: []string{"session/x"}}
	j := NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil)
	var found func(packets.ReasonCode)
	j.stale = func(_ []StaleSpace, done func(packets.ReasonCode)) { found = done }
	results := make(chan packets.ReasonCode, 3)
	later := func(enqueue func(*ack.Pending)) {
		a := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		enqueue(a)
		require.False(t, j.commit(t.Context()))
	}
	j.Write("session/x", Fence{Epoch: 1}, []byte("refused"))
	require.False(t, j.commit(t.Context()))
	later(j.Enqueue)
	later(func(a *ack.Pending) { j.Await(a); a.Finish(packets.Success) })
	require.Empty(t, results)
	found(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
	require.Equal(t, packets.ServerUnavailable, <-results)
	later(j.Enqueue)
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
		j := NewFencedWriter(&narrowStore{bytes: maxCommitBytes / 10}, slog.New(slog.DiscardHandler), nil, nil)
		j.proposeDedup = func([][]byte, *ack.Pending) {}
		for i := range 2 * maxCommitBytes >> 14 {
			j.Write(strconv.Itoa(i), Fence{Epoch: 1}, nil,
				Op{Key: []byte{1}, Value: make([]byte, 1<<14)})
		}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { j.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		time.Sleep(40 * FailureTimeout)
		j.mu.Lock()
		left, fails := j.bytes, j.health.fails()
		j.mu.Unlock()
		require.Zero(t, left)
		require.False(t, fails)
	})
}

// The queue of one session is written at once, and needs longer than FailureTimeout. The commit must
// get more time. Otherwise the node could store nothing any more. A node that stops does not wait
// that long.
func TestLargeSessionIsStoredOverASlowLink(t *testing.T) {
	for _, stops := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j := NewFencedWriter(&narrowStore{bytes: maxCommitBytes / 8}, slog.New(slog.DiscardHandler), nil, nil)
			j.proposeDedup = func([][]byte, *ack.Pending) {}
			j.Write("m", Fence{Epoch: 1}, nil, Op{Key: []byte{1}, Value: make([]byte, maxCommitBytes)})
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			wg.Go(func() { j.Run(ctx) })
			if stops {
				time.Sleep(9 * FailureTimeout) // the fourth attempt has begun
			} else {
				time.Sleep(40 * FailureTimeout)
			}
			cancel()
			began := time.Now()
			wg.Wait()
			require.Equal(t, stops, j.bytes > 0)
			require.LessOrEqual(t, time.Since(began), 2*FailureTimeout)
		})
	}
}
