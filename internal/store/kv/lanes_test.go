package kv

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// countingShard is a store with one shard, which reports the number of operations of each commit.
type countingShard struct {
	slowShard
	commits chan int
}

func (s countingShard) CommitFenced(_ context.Context, ops []Op, _ map[string]Fence) ([]string, error) {
	s.commits <- len(ops)
	return nil, nil
}

// countingServer is countingShard without shards.
type countingServer struct {
	slowDisk
	commits chan int
}

func (s countingServer) CommitFenced(_ context.Context, ops []Op, _ map[string]Fence) ([]string, error) {
	s.commits <- len(ops)
	return nil, nil
}

func TestReadingsShareACommitOnOneServer(t *testing.T) {
	for _, synced := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			store := countingServer{commits: make(chan int, 100)}
			w := NewSharedWriter(NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil))
			var wg sync.WaitGroup
			defer wg.Wait()
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			wg.Go(func() { w.Run(ctx) })
			for range 30 {
				w.Write("a", Fence{}, nil, Op{Space: "a"})
				a := ack.NewPending(func(packets.ReasonCode) {})
				a.SetLinger(ack.MaxLinger)
				w.Enqueue(a, Wait{Sync: synced})
				time.Sleep(ack.MaxLinger / 10)
			}
			require.InDelta(t, 3, len(store.commits), 1)
		})
	}
}

func TestChangeThatNobodyWaitsForSharesACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := countingShard{commits: make(chan int, 10)}
		w := NewSharedWriter(NewFencedWriter(store, slog.New(slog.DiscardHandler), nil, nil))
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		wg.Go(func() { w.Run(ctx) })
		synctest.Wait()
		write := func(space string) {
			w.Write(space, Fence{}, nil, Op{Space: space})
			synctest.Wait()
		}

		began := time.Now()
		write("a")
		write("b")
		require.NoError(t, w.Flush(ctx, "b"))
		require.Equal(t, 2, <-store.commits)
		require.Zero(t, time.Since(began), "a waiter is not delayed")

		write("a")
		time.Sleep(laneDelay / 2)
		write("b")
		require.Equal(t, 2, <-store.commits)
		require.Equal(t, laneDelay, time.Since(began), "the delay counts from the first change")
	})
}
