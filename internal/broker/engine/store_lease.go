package engine

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
	"github.com/shoalmq/shoal/internal/store/spool"
)

// A single broker on a store that others can reach too, such as Redis, holds the lease of that
// store from before its first read until after its last commit. When the store may have lost data,
// the broker writes everything again that it has in memory, and deletes what it does not have.
// Nothing is deleted wholesale, so a crash during that leaves the store no worse than it was.

// storeLease is the lease of a single broker's store.
type storeLease struct {
	*lease.Single
	// end stops the renewals, releases the lease, and returns lease.ErrTaken if it was lost. It is
	// nil until the lease is acquired.
	end func() error
	// wills has each stored *Will by its key.
	wills sync.Map
	// lostUnseenAt is when the broker has started on a store that may have gone back.
	lostUnseenAt atomic.Pointer[time.Time]
}

// acquireStore takes the lease, if the store has one, and renews it until closeStorage.
func (b *Broker) acquireStore(ctx context.Context) error {
	l := b.storeLease
	if l == nil {
		return nil
	}
	if err := l.Acquire(ctx); err != nil {
		l.Release(context.WithoutCancel(ctx))
		return fmt.Errorf("shoal: take the lease of the store: %w", err)
	}
	renewing, stop := context.WithCancel(context.WithoutCancel(ctx))
	result := make(chan error, 1)
	l.end = func() error {
		stop()
		err := <-result
		l.Release(context.WithoutCancel(renewing))
		return err
	}
	go func() {
		err := l.Run(renewing)
		result <- err
		if err != nil { // all that this broker has in memory is outdated
			b.log.Error("this broker stops", "error", err)
			ctx, cancel := context.WithTimeout(context.WithoutCancel(renewing), CloseTimeout)
			defer cancel()
			_ = b.Shutdown(ctx) // each other call returns the error too
		}
	}()
	return nil
}

// tellUnseenLoss marks all sessions if a store that forgets confirmed writes has restarted while no
// broker could write them again. Nobody knows which sessions lack messages or subscriptions.
func (b *Broker) tellUnseenLoss(ctx context.Context) error {
	hasRestarted, err := b.storeLease.HasRestartedUnseen(ctx)
	if err != nil {
		return fmt.Errorf("shoal: open storage: %w", err)
	}
	if hasRestarted && b.isStoreVolatile() {
		b.storeLease.lostUnseenAt.Store(new(time.Now()))
		b.log.Error(unseenLoss)
		var ids []string
		for id := range b.sessions.records.From("") {
			ids = append(ids, id)
		}
		b.changeInPortions(slices.Values(ids), func(s *Session) int {
			s.markLoss()
			return 0
		})
	}
	b.localWriter.Write(b.storeLease.RunsOp(ctx)) // after the marks, since it ends the doubt
	return nil
}

const unseenLoss = "the store has restarted from a snapshot while the broker was down, and may " +
	"lack messages; each client gets Session Present 0 once. Give Redis an append-only file with " +
	"CONFIG SET appendonly yes"

// rewriteAfterLosses keeps the store whole until the broker stops.
func (b *Broker) rewriteAfterLosses() {
	for {
		select {
		case <-b.storeLease.Lost():
		case <-b.life.Done():
			return
		}
		// The writer logs why the store fails.
		for b.rewriteStore(b.life) != nil && syncx.Sleep(b.life, kv.MaxRetryInterval) {
		}
	}
}

// lastRewrites is how often leaveStoreWhole tries.
const lastRewrites = 5

// leaveStoreWhole makes up for a loss that has happened just before the broker stops.
func (b *Broker) leaveStoreWhole(ctx context.Context) error {
	if b.storeLease == nil || !b.HasRun() {
		return nil
	}
	b.storeLease.Check(ctx)
	// After a restart of the store, the writer fails until its next attempt.
	err := b.rewriteStore(ctx)
	for n := 1; err != nil && n < lastRewrites && syncx.Sleep(ctx, time.Second); n++ {
		err = b.rewriteStore(ctx)
	}
	if err != nil {
		return fmt.Errorf("shoal: writing the data to the store again: %w", err)
	}
	b.localWriter.Write(lease.ForgetRunsOp())
	return nil
}

// lossWarningTime is how long the status warns that the store has lost data.
const lossWarningTime = time.Hour

func (l *storeLease) warnings() []string {
	if l == nil {
		return nil
	}
	if at := l.lostUnseenAt.Load(); at != nil && time.Since(*at) < lossWarningTime {
		return []string{unseenLoss}
	}
	if time.Since(l.LostAt()) >= lossWarningTime {
		return nil
	}
	return []string{"within the last hour, the store has lost data; the broker writes again what " +
		"it has in memory, but messages that were only in the store are lost"}
}

// rewriteStore writes the data again if the store may lack some.
func (b *Broker) rewriteStore(ctx context.Context) error {
	return b.storeLease.Rewrite(func() error {
		runs := b.storeLease.RunsOp(ctx)
		level, err := kv.ClaimLevel(ctx, b.cfg.Storage)
		if err != nil {
			return err
		}
		b.localWriter.Write(level...)
		for _, rewrite := range []func(context.Context) error{
			b.rewriteSessions, b.rewriteTables, b.rewriteBans, b.rewriteRetained, b.rewriteWills,
		} {
			if err := rewrite(ctx); err != nil {
				return err
			}
		}
		b.localWriter.Write(runs)
		if err := b.localWriter.Flush(ctx); err != nil {
			return err
		}
		b.log.Warn("the store has restarted or lost data; this broker has written its data again")
		return nil
	})
}

// rewriteSpace calls write for each of keys, and for each other key that the store has in a Space.
// write stores the present value, or deletes the key.
func (b *Broker) rewriteSpace(ctx context.Context, space string, keys []string,
	write func(key string),
) error {
	known := make(map[string]bool, len(keys))
	for _, key := range keys {
		known[key] = true
	}
	err := b.cfg.Storage.Scan(ctx, space, nil, func(key, _ []byte) error {
		if !known[string(key)] {
			keys = append(keys, string(key))
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range keys {
		if err := b.localWriter.AwaitRoom(ctx); err != nil {
			return err
		}
		write(key)
	}
	return ctx.Err()
}

// writePresent stores the value that a key has now. The value may change meanwhile, and its change
// may be written first, so writePresent repeats that until the value has stayed the same.
func (b *Broker) writePresent(space, key string, now func(key string) []byte) {
	for value := now(key); ; {
		b.localWriter.Write(kv.Op{Space: space, Key: []byte(key), Value: value})
		written := value
		value = now(key)
		if bytes.Equal(value, written) {
			return
		}
	}
}

func (b *Broker) rewriteTables(ctx context.Context) error {
	var keys []string
	for _, r := range b.tables.All() {
		keys = append(keys, r.Key())
	}
	return b.rewriteSpace(ctx, kv.SpaceTables, keys, func(key string) {
		b.writePresent(kv.SpaceTables, key, b.tables.Stored)
	})
}

func (b *Broker) rewriteBans(ctx context.Context) error {
	var keys []string
	for _, ban := range b.banList.Snapshot() {
		keys = append(keys, string(ban.Op(false).Key))
	}
	return b.rewriteSpace(ctx, kv.SpaceBans, keys, func(key string) {
		if key != kv.StopKey {
			b.writePresent(kv.SpaceBans, key, b.banList.Stored)
		}
	})
}

func (b *Broker) rewriteRetained(ctx context.Context) error {
	var topics []string
	for _, m := range b.retainedStore.All {
		topics = append(topics, m.TopicName)
	}
	return b.rewriteSpace(ctx, kv.SpaceRetained, topics, b.retainedStore.Rewrite)
}

// noteWill records that a will has got its key in the store. l may be nil.
func (l *storeLease) noteWill(w *Will) {
	if l != nil {
		l.wills.Store(string(willNumber(w.stored)), w)
	}
}

// forgetWill undoes noteWill. l may be nil.
func (l *storeLease) forgetWill(w *Will) {
	if l != nil {
		l.wills.Delete(string(willNumber(w.stored)))
	}
}

func (b *Broker) rewriteWills(ctx context.Context) error {
	var keys []string
	for key := range b.storeLease.wills.Range {
		keys = append(keys, key.(string))
	}
	return b.rewriteSpace(ctx, kv.SpaceWills, keys, func(key string) {
		found, ok := b.storeLease.wills.Load(key)
		if !ok { // no later will gets this key
			b.localWriter.Write(kv.Op{Space: kv.SpaceWills, Key: []byte(key)})
			return
		}
		w := found.(*Will)
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.stored != 0 {
			b.localWriter.Write(w.op(w.storedDue))
		}
	})
}

func (b *Broker) rewriteSessions(ctx context.Context) error {
	var ids []string
	for id := range b.sessions.records.From("") {
		ids = append(ids, id)
	}
	bodies := make(map[core.ID]bool) // those that have been written
	return b.rewriteSpace(ctx, kv.SpaceSessions, ids, func(id string) {
		release, err := b.sessions.Claim(id, ctx.Done()) // so that no session begins meanwhile
		if err != nil {
			return
		}
		defer release()
		if s := b.sessions.Wake(id).lockLive(); s != nil {
			defer s.mu.Unlock()
			if s.durable && (s.phase.lives() || s.isEnding()) {
				s.rewrite(bodies)
				return
			}
		}
		b.localWriter.Write(kv.Op{Space: SessionSpace(id)},
			kv.Op{Space: kv.SpaceSessions, Key: []byte(id)})
	})
}

// rewrite replaces the records of a single broker's session, except for the entries that are only
// in the store. It adds the shared bodies that it writes to bodies. The caller holds s.mu.
func (s *Session) rewrite(bodies map[core.ID]bool) {
	space, w := SessionSpace(s.clientID), s.b.localWriter
	ops := s.wholeOpsWith(func(e *core.Entry) kv.Op {
		if !e.SharesBody {
			return EntryOp(s.clientID, e)
		}
		if !bodies[e.Msg.ID] {
			bodies[e.Msg.ID] = true
			w.Write(spool.BodyOp(e.Msg))
		}
		return spool.EntryOp(space, e)
	})
	if s.paging != nil && s.paging.inDoubt > 0 {
		ops = append(ops, spool.InDoubtOp(space, s.paging.inDoubt))
	}
	for _, seq := range s.paging.sweepSet().EndedInRange(&s.queue) {
		ops = append(ops, EndOps(s.clientID, &core.Entry{Seq: seq})...)
	}
	sameThrough := s.queue.Last()
	if s.b.pager == nil { // the store cannot delete a range
		sameThrough = 0
	}
	w.Write(s.readSums().Delete(space))
	for _, part := range spool.Replace(space, s.queue.Paged(), sameThrough, ops) {
		w.Write(part...)
	}
	s.LogMeta()
}
