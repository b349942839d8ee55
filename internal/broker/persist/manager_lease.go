package persist

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// acquire takes the lease, if the store has one, and renews it until Close.
func (k *Manager) acquire(ctx context.Context) error {
	l := k.lease
	if l == nil {
		return nil
	}
	if err := l.Acquire(ctx); err != nil {
		l.Release(context.WithoutCancel(ctx))
		return fmt.Errorf("shoal: take the lease of the store: %w", err)
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	result := make(chan error, 1)
	k.endLease = func() error {
		stop()
		err := <-result
		l.Release(context.WithoutCancel(renewing))
		return err
	}
	go func() {
		err := l.Run(renewing)
		result <- err
		if err != nil {
			k.cfg.Log.Error("this broker stops", "error", err)
			k.cfg.LeaseLost(context.WithoutCancel(renewing))
		}
	}()
	return nil
}

// Watch keeps the store whole until life ends. It first calls markAll if a store that forgets
// confirmed writes has restarted while no broker could write them again.
func (k *Manager) Watch(ctx, life context.Context, markAll func()) error {
	if k.lease == nil {
		return nil
	}
	runs, err := lease.CompareRuns(ctx, k.cfg.Storage)
	if err != nil {
		return fmt.Errorf("shoal: open storage: %w", err)
	}
	if runs == lease.RunsGoneBack {
		k.lostUnseenAt.Store(new(time.Now()))
		k.cfg.Log.Error(unseenLoss)
		markAll()
	}
	k.writer.Write(lease.RunsOp(ctx, k.cfg.Storage)) // after the marks, since it ends the doubt
	k.cfg.Go(func() { k.rewriteAfterLosses(life) })
	return nil
}

const unseenLoss = "the store has restarted from a snapshot while the broker was down, and may " +
	"lack messages; each client gets Session Present 0 once. Give Redis an append-only file with " +
	"CONFIG SET appendonly yes"

func (k *Manager) rewriteAfterLosses(life context.Context) {
	for syncx.Await(life, k.lease.Lost()) == nil {
		// The writer logs why the store fails.
		for k.rewriteStore(life) != nil && syncx.Sleep(life, kv.MaxRetryInterval) {
		}
	}
}

// lastRewrites is how often LeaveWhole tries.
const lastRewrites = 5

// LeaveWhole makes up for a loss that has happened just before a broker that has run stops.
func (k *Manager) LeaveWhole(ctx context.Context) error {
	if k.lease == nil {
		return nil
	}
	k.lease.Check(ctx)
	// After a restart of the store, the writer fails until its next attempt.
	err := k.rewriteStore(ctx)
	for n := 1; err != nil && n < lastRewrites && syncx.Sleep(ctx, time.Second); n++ {
		err = k.rewriteStore(ctx)
	}
	if err != nil {
		return fmt.Errorf("shoal: writing the data to the store again: %w", err)
	}
	return nil
}

// lossWarningTime is how long the status warns that the store has lost data.
const lossWarningTime = time.Hour

// Warnings returns the warnings of the status about lost data.
func (k *Manager) Warnings() []string {
	if k.lease == nil {
		return nil
	}
	if at := k.lostUnseenAt.Load(); at != nil && time.Since(*at) < lossWarningTime {
		return []string{unseenLoss}
	}
	if time.Since(k.lease.LostAt()) >= lossWarningTime {
		return nil
	}
	return []string{"within the last hour, the store has lost data; the broker writes again what " +
		"it has in memory, but messages that were only in the store are lost"}
}

// rewriteStore writes the data again if the store may lack some.
func (k *Manager) rewriteStore(ctx context.Context) error {
	return k.lease.Rewrite(func() error {
		runs := lease.RunsOp(ctx, k.cfg.Storage)
		level, err := kv.ClaimLevel(ctx, k.cfg.Storage)
		if err != nil {
			return err
		}
		k.writer.Write(level...)
		for _, space := range []struct {
			name     string
			contents Contents
		}{
			{kv.SpaceSessions, k.cfg.Sessions},
			{kv.SpaceTables, k.tables},
			{kv.SpaceBans, k.bans},
			{kv.SpaceRetained, k.retained},
			{kv.SpaceWills, k.cfg.Wills},
		} {
			if err := k.rewriteSpace(ctx, space.name, space.contents); err != nil {
				return err
			}
		}
		k.writer.Write(runs)
		if err := k.writer.Flush(ctx); err != nil {
			return err
		}
		k.cfg.Log.Warn("the store has restarted or lost data; " +
			"this broker has written its data again")
		return nil
	})
}

// rewriteSpace writes the keys of contents, and each other key that the store has in a Space.
func (k *Manager) rewriteSpace(ctx context.Context, space string, contents Contents) error {
	keys, write := contents(ctx)
	known := make(map[string]bool, len(keys))
	for _, key := range keys {
		known[key] = true
	}
	err := k.cfg.Storage.Scan(ctx, space, nil, func(key, _ []byte) error {
		if !known[string(key)] {
			keys = append(keys, string(key))
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range keys {
		if err := k.writer.AwaitRoom(ctx); err != nil {
			return err
		}
		write(key)
	}
	return ctx.Err()
}

// writePresent stores the value that a key has now. The value may change meanwhile, and its change
// may be written first, so writePresent repeats that until the value has stayed the same.
func (k *Manager) writePresent(space, key string, now func(key string) []byte) {
	for value := now(key); ; {
		k.writer.Write(kv.Op{Space: space, Key: []byte(key), Value: value})
		written := value
		value = now(key)
		if bytes.Equal(value, written) {
			return
		}
	}
}

func (k *Manager) tables(context.Context) (keys []string, _ func(string)) {
	for _, r := range k.cfg.Tables.All() {
		keys = append(keys, r.Key())
	}
	return keys, func(key string) { k.writePresent(kv.SpaceTables, key, k.cfg.Tables.Stored) }
}

func (k *Manager) bans(context.Context) (keys []string, _ func(string)) {
	for _, ban := range k.cfg.Bans.Snapshot() {
		keys = append(keys, string(ban.Op(false).Key))
	}
	return keys, func(key string) {
		if key != kv.StopKey {
			k.writePresent(kv.SpaceBans, key, k.cfg.Bans.Stored)
		}
	}
}

func (k *Manager) retained(context.Context) (topics []string, _ func(string)) {
	for _, m := range k.cfg.Retained.All {
		topics = append(topics, m.TopicName)
	}
	return topics, k.cfg.Retained.Rewrite
}
