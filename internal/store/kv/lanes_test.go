package kv

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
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
		time.Sleep(shardDelay / 2)
		write("b")
		require.Equal(t, 2, <-store.commits)
		require.Equal(t, shardDelay, time.Since(began), "the delay counts from the first change")
	})
}
