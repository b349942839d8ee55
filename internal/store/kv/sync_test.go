package kv

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
)

// slowDisk is a store whose Sync returns what it gets from a channel.
type slowDisk struct {
	FencedStorage
	results chan error
}

func (slowDisk) CommitFenced(context.Context, []Op, map[string]Fence) ([]string, error) {
	return nil, nil
}

func (d slowDisk) Sync(ctx context.Context, _ string) error {
	select {
	case err := <-d.results:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// slowShard is a slowDisk with one shard.
type slowShard struct {
	slowDisk
	ShardedStorage
}

func (slowShard) Shards() []string { return []string{"a"} }

func (slowShard) ShardOf(string) string { return "a" }

func (slowShard) ShardFull(context.Context, string) bool { return false }

// A shard has a problem while its sync fails, although its commits succeed.
func TestShardWhoseSyncFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := slowDisk{results: make(chan error)}
		w := NewSharedWriter(NewFencedWriter(slowShard{slowDisk: disk}, slog.New(slog.DiscardHandler), nil, nil))
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		wg.Go(func() { w.Run(ctx) })
		synctest.Sleep(laneInterval) // the shard gets its lane
		wg.Go(func() { _ = ack.Await(ctx, func(a *ack.Pending) { w.Await(a, Wait{Sync: true}) }) })
		for _, c := range []struct {
			result  error
			problem ShardProblem
		}{{errors.New("not this time"), ShardFailing}, {nil, ""}} {
			disk.results <- c.result
			synctest.Wait()
			require.Equal(t, map[string]ShardProblem{"a": c.problem}, w.ShardProblems())
		}
	})
}

// A wait with Sync ends with the first sync that succeeds, or fails in time. Other waits do not
// wait for the disk.
func TestWaitForSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := slowDisk{results: make(chan error)}
		var log strings.Builder
		w := NewSharedWriter(NewFencedWriter(disk, slog.New(slog.NewTextHandler(&log, nil)), nil, nil))
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		wg.Go(func() { w.Run(ctx) })
		synced := make(chan error, 1)
		write := func() {
			w.Write("s", Fence{}, nil, Op{Space: "s"})
			wg.Go(func() {
				synced <- ack.Await(ctx, func(a *ack.Pending) { w.Await(a, Wait{Sync: true}) })
			})
			require.NoError(t, w.Flush(ctx))
		}

		write()
		disk.results <- errors.New("not this time")
		synctest.Wait()
		require.Empty(t, synced)
		require.Contains(t, log.String(), "not this time")
		disk.results <- nil
		require.NoError(t, <-synced)

		write()
		require.Error(t, <-synced)
	})
}
