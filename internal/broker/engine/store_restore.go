package engine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// This file has what a broker reads from its Storage when it starts. Package sessionkv describes
// the records.

// openStorage opens the store and restores its contents, before the broker does anything else.
func (b *Broker) openStorage(ctx context.Context) error {
	if b.cfg.Storage == nil {
		return nil
	}
	if err := b.keeper.Open(ctx, b.life); err != nil {
		return err
	}
	if b.cluster != nil {
		// The data belongs to all nodes; see node/sharedstore_coldstart.go and node/failover.go.
		b.keeper.Run(b.cluster.sharedWriter.Run)
		return nil
	}
	if err := b.keeper.Restore(ctx, b.LoadClock, b.Nano); err != nil {
		return err
	}
	if migrate := b.cfg.Migrate; migrate != nil {
		if err := migrate(ctx, b.cfg.Storage); err != nil {
			return fmt.Errorf("shoal: %w", err)
		}
	}
	list, err := readBroadcasts(ctx, b.cfg.Storage)
	if err != nil {
		return fmt.Errorf("shoal: restore broadcasts: %w", err)
	}
	b.broadcasts.inherit(list.All())
	uncounted, err := b.restoreSessions(ctx)
	if err != nil {
		return fmt.Errorf("shoal: restore sessions: %w", err)
	}
	if err := b.restoreWills(ctx); err != nil {
		return fmt.Errorf("shoal: restore wills: %w", err)
	}
	for _, s := range b.sessions.allLive() {
		s.Visit(func() {
			if s.queue.Paged() != nil {
				s.pagedChanged() // now that the wills are known
			}
		})
	}
	b.keeper.Run(b.localWriter.Run)
	if err := b.keeper.Watch(ctx, b.life, b.markAllLost); err != nil {
		return err
	}
	if b.pager != nil {
		b.wg.Go(func() { b.countBodies(uncounted) })
	}
	return nil
}

// restoreSessions returns the Spaces of which it has left shared bodies out.
func (b *Broker) restoreSessions(ctx context.Context) (uncounted []string, _ error) {
	type meta struct {
		id string
		fsm.Meta
	}
	var metas []meta
	err := b.cfg.Storage.Scan(ctx, kv.SpaceSessions, nil, func(key, value []byte) error {
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		m, _ := sessionkv.ReadMeta(r)
		metas = append(metas, meta{string(key), m})
		return r.Err()
	})
	if err != nil {
		return nil, err
	}
	now := b.Now()
	for i, m := range metas {
		metas[i] = meta{} // otherwise the start needs more memory than the sessions had before it
		s := b.newSession(m.id)
		s.setCreator(m.Creator)
		s.expiry = m.Expiry
		s.durable = true
		s.disconnectedAt = now.UnixNano()
		if m.DisconnectedAt != 0 {
			// A clock that was set back must not prolong the session.
			s.disconnectedAt = min(s.disconnectedAt, time.Unix(m.DisconnectedAt, 0).UnixNano())
		}
		if err := b.restoreSession(ctx, s, m.DisconnectedAt == 0, &uncounted); err != nil {
			return nil, fmt.Errorf("session %q: %w", m.id, err)
		}
		b.sessions.put(s)
		s.Visit(s.finishStart)
		s.resumePosition()
		if !s.sleep() {
			s.Visit(func() { s.mark(dueHibernate) })
		}
	}
	if b.pager == nil { // the store cannot be read later
		noFlush := func(context.Context) error { return nil }
		if err := b.bodies.Sweep(ctx, b.cfg.Storage, noFlush); err != nil {
			return nil, err
		}
	}
	return uncounted, nil
}

// finishStart completes a session that the start has read. The caller holds s.mu.
func (s *Session) finishStart() {
	s.countInQuota()
	s.startExpiry(max(s.remainingExpiry(), 0))
	s.takeDue(dueHibernate) // the caller tries that at once
	s.checkRestored()
	if s.queue.Paged() != nil && !s.queue.readSums().HasWill {
		s.pagedChanged()
	}
}

// resumePosition lets a session that the start has read go on where it was in the fan-out
// log. No other goroutine uses the session yet.
func (s *Session) resumePosition() {
	if s.lastBroadcast == 0 {
		return
	}
	syncx.StoreMax(&s.b.broadcasts.last, s.lastBroadcast)
	s.hasPosition = true
	s.moveSubscriptions()
	s.countFilters(-1)
	if s.system != nil || s.isProtected() || s.shares > 0 { // these never sleep
		s.Activate()
	}
}

// restoreSession reads one session. From then on, its subscriptions match messages. If the client
// was connected when the broker ended, queued messages may have been sent.
func (b *Broker) restoreSession(ctx context.Context, s *Session, wasConnected bool,
	uncounted *[]string,
) error {
	s.enter(PhaseRestoring)
	if b.StoresBroadcasts() {
		s.lastBroadcast = fanout.First
	}
	var entries []core.Entry // those that stay in memory
	var records sessionkv.QueueReader
	var lastSent uint64
	var unread, paged *core.Paged // the entries of the summary, and all that stay in the store
	pages := b.pager != nil && (!b.RestoresWhole(s.clientID) || b.staysInStore(core.Size{}))
	records = sessionkv.QueueReader{
		Entry: func(e core.Entry) {
			if lastSent == 0 && len(records.Sent) > 0 {
				lastSent = slices.Max(slices.Collect(maps.Keys(records.Sent)))
			}
			s.queue.noteStored(&e)
			s.queue.noteWill(&e)
			if e.SharesBody {
				b.bodies.Restore(e.Msg.ID)
			}
			if !pages || e.Seq <= lastSent {
				entries = append(entries, e)
				return
			}
			e.PossiblyDelivered = e.PossiblyDelivered || wasConnected
			paged = cmp.Or(paged, new(core.Paged))
			paged.Add(&e, e.Msg.Cost()+records.Missing)
		},
		Received: s.queue.ResumeReceived,
		Other: func(key, _ []byte, r *codec.Reader) error {
			if bytes.Equal(key, sessionkv.SummaryKey) {
				sums := s.queue.ensureSums().Read(r)
				if pages = pages || b.staysInStore(sums.Size); pages {
					unread = &core.Paged{From: sums.From, Through: sums.Through}
					paged = sums
				}
				return nil
			}
			if bytes.Equal(key, sessionkv.PositionKey) {
				s.lastBroadcast = r.Uint()
				return nil
			}
			if key[0] != sessionkv.SubscriptionPrefix {
				return sessionkv.ErrUnknownKey(key)
			}
			sub, err := b.readSubscription(s.clientID, r)
			if err != nil || sub == nil {
				return err
			}
			sub.s = s
			_, err = s.restore(sub, b.readSuspension(r))
			return err
		},
	}
	err := sessionkv.ScanAround(ctx, b.cfg.Storage, sessionkv.Space(s.clientID), &unread,
		records.Read)
	if err != nil {
		return err
	}
	if paged != nil {
		s.queue.ResumeRange(paged)
	}
	if unread != nil && s.queue.readSums().SharesBodies {
		b.bodies.Uncounted(sessionkv.Space(s.clientID), unread.From, unread.Through)
		*uncounted = append(*uncounted, sessionkv.Space(s.clientID))
	}
	n := len(entries)
	entries, err = sessionkv.ReadBodies(ctx, b.cfg.Storage, entries)
	if err != nil {
		return err
	}
	if n > len(entries) {
		b.log.Error("messages of a queue are missing in the store", "client_id", s.clientID,
			"count", n-len(entries))
	}
	b.loaded.Share(entries)
	for _, e := range entries {
		e.PossiblyDelivered = e.PossiblyDelivered || wasConnected && e.State == core.Queued
		s.queue.Resume(e)
		if b.pager != nil {
			b.pager.restored.Add(int64(e.Msg.Cost()))
		}
	}
	s.queue.Skip(records.InDoubt) // later entries are not in doubt
	s.lock()
	defer s.unlock()
	if wasConnected && s.queue.Len() > 0 {
		records.InDoubt = s.queue.Last()
		b.localWriter.Write(sessionkv.InDoubtOp(sessionkv.Space(s.clientID), records.InDoubt))
	}
	if b.pager != nil && records.InDoubt > 0 {
		s.queue.setInDoubt(records.InDoubt)
	}
	s.enter(PhaseOwned)
	s.setDurable(true)
	if wasConnected {
		s.LogMeta() // the next restart must find the time of disconnection
	}
	return nil
}

// restore is subscribe for a subscription that the store already has.
func (s *Session) restore(sub *Subscription, d decision) (bool, error) {
	durable := s.durable
	s.durable = false
	isNew, err := s.subscribe(sub, d)
	s.durable = durable
	return isNew, err
}

// countBodies reads which bodies the entries share that the start has left out. Until it has ended,
// no body is deleted.
func (b *Broker) countBodies(spaces []string) {
	retry := func(step func() error) bool {
		for logged := false; ; logged = true {
			err := step()
			if err == nil {
				return true
			}
			if !logged && b.life.Err() == nil {
				b.log.Error("cannot read a queue from the store; trying again", "error", err)
			}
			if !syncx.Sleep(b.life, kv.MaxRetryInterval) {
				return false
			}
		}
	}
	for _, space := range spaces {
		if !retry(func() error { return b.bodies.Count(b.life, b.cfg.Storage, space) }) {
			return
		}
	}
	retry(func() error { return b.bodies.Sweep(b.life, b.cfg.Storage, b.localWriter.Flush) })
}
