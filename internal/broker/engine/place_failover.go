package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// This file has the steps of a failover that change a session; see node/failover.go.

// FailoverSession is the stored state of a session that fails over to this node.
type FailoverSession = fsm.FailoverSession

// RestoreSession creates a session from the stored state of a failed node's session. It collects
// messages until FinishRestore.
func (cl *Cluster) RestoreSession(in *FailoverSession) *Session {
	old, s := cl.beginRestore(in)
	s.place.restoreContents(in)
	for filter, record := range in.Stored.Subscriptions.All() {
		s.restoreSubscription(filter, record)
	}
	s.Visit(s.countInQuota) // messages reach it through its subscriptions already
	if in.Stored.LastBroadcast != 0 {
		s.Visit(func() {
			s.lastBroadcast = in.Stored.LastBroadcast
			s.hasPosition = true
			cl.b.broadcasts.mu.RLock()
			defer cl.b.broadcasts.mu.RUnlock()
			s.takeFromList()
		})
	}
	cl.putRestored(old, s)
	return s
}

// beginRestore returns an empty session that no other goroutine knows yet, and the abandoned one
// that it is to replace, or nil.
func (cl *Cluster) beginRestore(in *FailoverSession) (old, s *Session) {
	b := cl.b
	old = b.sessions.Wake(in.ClientID)
	old.Abandon() // the replicated state is newer
	s = b.newSession(in.ClientID)
	s.enter(PhaseRestoring)
	s.place.forgetEarlierDeliveries()
	s.place.epoch, s.place.failovers = in.Placement.Epoch, reroute.HistoryOf(&in.Placement)
	if in.Placement.Node != "" && s.place.epoch > in.Placement.MovedEpoch {
		s.place.epoch-- // the client is just connecting, and has got nothing with its last claim
	}
	s.setCreator(in.Placement.Creator.Or(in.Stored.Creator()))
	s.place.fence = sessionkv.FenceOf(&in.Placement)
	s.disconnectedAt = b.Nano()
	return old, s
}

// restoreContents restores all of a session but its subscriptions. The caller holds s.mu, unless no
// other goroutine knows the session yet.
func (p *Place) restoreContents(in *FailoverSession) {
	s := p.s
	s.restoreExpiry(in.Stored)
	for _, e := range in.Stored.Entries {
		if e.State != core.Done && !in.IsForOthers(&e) {
			e.PossiblyDelivered = e.PossiblyDelivered ||
				(e.State == core.Queued && e.Seq <= in.Stored.MaybeSentUpTo)
			s.queue.Resume(e)
			if !in.NothingRerouted {
				p.markRestored(&e)
			}
		}
	}
	p.restoreBacklog(in)
	s.queue.Skip(max(in.Stored.Top, in.Stored.Recorded))
	s.b.cluster.State().TakeUnrecorded(in)
	if len(in.Unrecorded()) > 0 || in.Backlog.LastPaged > 0 || in.IsIncomplete {
		p.ensureTransit().Rewrite = true
	}
	for id := range in.Stored.Received {
		s.queue.ResumeReceived(id)
	}
}

func (s *Session) restoreExpiry(stored *fsm.Session) {
	s.expiry = stored.Expiry
	if stored.DisconnectedAt != 0 {
		s.disconnectedAt = time.Unix(stored.DisconnectedAt, 0).UnixNano()
	}
}

func (s *Session) restoreSubscription(filter string, record []byte) {
	sub, d := s.readRestored(filter, record)
	if sub == nil {
		return
	}
	if _, err := s.subscribe(sub, d); err != nil {
		s.b.log.Error("a subscription is not restored after the loss of its node, "+
			"because it is not allowed", "client_id", s.clientID, "topic", filter, "error", err)
	}
}

// readRestored decodes a stored subscription. It returns nil if that is damaged or not allowed.
func (s *Session) readRestored(filter string, record []byte) (*Subscription, decision) {
	r := codec.NewReader(record)
	sub, err := s.b.readSubscription(s.clientID, r)
	if err != nil {
		s.b.log.Error("cannot restore a subscription after the loss of its node",
			"client_id", s.clientID, "topic", filter, "error", err)
	}
	if sub != nil {
		sub.s = s
	}
	return sub, s.b.readSuspension(r)
}

// restoreBacklog is the part of RestoreSession for the entries that stay in the store.
func (p *Place) restoreBacklog(in *FailoverSession) {
	s := p.s
	if s.b.pager == nil || s.queue.Len() == 0 && in.Paged == nil {
		return
	}
	s.queue.resumeBacklog(in)
	s.queue.Entries(p.expectCopy)
	if in.Reroutable != nil {
		for e := range in.Reroutable {
			p.expectCopy(e)
			p.markRestored(e)
		}
	}
}

// FinishRestore appends to the restored queue the messages that were on their way to the failed
// node, and then those that arrived here since.
func (p *Place) FinishRestore() {
	s := p.s
	s.lock()
	defer s.unlock()
	restoring := p.transit().PhaseData
	if !s.enter(PhaseOwned) {
		return
	}
	copiesMayCome := p.unread == nil || !p.unread.nothingRerouted
	hasAdvanced := p.unread != nil && p.unread.lastBroadcast != s.lastBroadcast
	p.unread = nil
	s.setDurable(true)
	p.dropGroupDuplicates()
	s.b.journal.Restored(s, restoring.Rewrite)
	for i, list := range [][]Collected{restoring.Early, restoring.Collected} {
		for _, e := range list {
			seen := p.transit().seen // an entry may be paged
			had := (seen.Has(e.Msg.ID) && e.Share == "") || p.hasQueued(&e.Entry) ||
				(i == 0 && seen.IsBelowWatermark(e.Msg))
			if had && !seen.IsForFurtherSubscription(&e.Entry, e.filter) {
				continue
			}
			s.withRights(e.isChecked, func() { s.pushCollected(&e.Entry) })
			if copiesMayCome || i == 0 || e.filter != "" {
				p.markSeen(&e.Entry, e.filter)
			}
		}
	}
	if hasAdvanced {
		s.storePosition()
	}
	s.reviewPosition()
	s.checkRestored()
	s.startExpiry(max(0, s.remainingExpiry()))
	if placed := s.b.cluster.State().Placement(s.clientID); placed != nil && placed.Node != "" && placed.Epoch > placed.MovedEpoch {
		s.deferExpiry() // the client has been connecting since before the session was here
	}
}

// pushCollected adds a collected message to the queue. As in take, expired messages make space for
// it. The caller holds s.mu.
func (s *Session) pushCollected(e *core.Entry) {
	now := s.b.Nano()
	s.queue.Expire(e.Msg, now)
	if s.queue.MayExceed(e.Msg, now) {
		s.queue.offerBeyond(e, now)
		return
	}
	s.queue.Push(*e)
}

// RestoreFromColdStart is RestoreSession for a session of an earlier cluster.
func (cl *Cluster) RestoreFromColdStart(in *FailoverSession) *Session {
	changed := in.Stored.ForgetExchanges()
	fsm.MarkPossiblyDelivered(in.Stored.Entries)
	in.Backlog.InDoubt = max(in.Backlog.InDoubt, in.Backlog.LastPaged)
	s := cl.RestoreSession(in)
	s.lock()
	defer s.unlock()
	if s.b.pager != nil && s.queue.Len() > 0 {
		s.queue.setUnstored(true) // until Replaced
	}
	if changed { // the store needs this change
		s.place.ensureTransit().Rewrite = true
	}
	return s
}

// putRestored makes a restored session the session of its client, in place of old, which was
// abandoned or is nil.
func (cl *Cluster) putRestored(old, s *Session) {
	for !cl.b.sessions.putAfter(old, s) {
		old = cl.b.sessions.Wake(s.clientID)
		if old != nil && old.isOwned() {
			s.Abandon() // the client has a new session
			return
		}
		old.Abandon()
	}
}

// IsCurrent reports whether this node is still the owner node of a session and has its latest
// state, so that the session need not be read.
func (cl *Cluster) IsCurrent(s *Session) bool {
	placed := cl.State().Placement(s.clientID)
	s.lock()
	defer s.unlock()
	return placed != nil && placed.Owner == cl.Name() &&
		sessionkv.FenceOf(placed) == s.place.fence && s.phase.Lives()
}

// forgetEarlierDeliveries forgets the local deliveries to earlier sessions of the client on this
// node. Their messages are not in s, so s must take them if they come again.
func (p *Place) forgetEarlierDeliveries() {
	s := p.s
	s.lock()
	defer s.unlock()
	if s.phase.Lives() {
		s.b.cluster.State().Delivered.ForgetLocalOf(s.clientID)
	}
}

// SetTerm sets the term of this node in which it has restored the session.
func (p *Place) SetTerm(term uint64) { p.term.Store(term) }

// MarkAllEvicted puts the live sessions into PhaseEvicted, after the cluster has evicted this
// node. The others enter it when they wake.
func (cl *Cluster) MarkAllEvicted() {
	for _, s := range cl.b.sessions.allLive() {
		s.Visit(func() { s.disown(PhaseEvicted) })
	}
}

// DiscardAll deletes all sessions after the cluster has evicted this node, since its successors
// have them.
func (cl *Cluster) DiscardAll() {
	for id := range cl.b.sessions.records.From("") {
		if cl.HasStoppedReceiving() {
			return // the node stops, and must not wait for a large fleet
		}
		// Any other session has moved here since.
		if s := cl.b.sessions.Wake(id); s != nil && (s.IsElsewhere() || cl.isStray(s)) {
			s.Abandon()
		}
	}
	_ = cl.Routing().Wait(cl.Context())
	cl.State().Delivered.ForgetLocal()
}

// isStray reports whether a session exists here although the replicated log never named this node
// as its owner node. This happens when its CONNECT was not accepted.
func (cl *Cluster) isStray(s *Session) bool {
	s.lock()
	arrives := s.phase.Arrives()
	s.unlock()
	return !arrives && !cl.State().IsOwner(cl.Name(), s.clientID)
}

// disown records that another node has the session, so that this node no longer stores its
// changes. next is PhaseMoved or PhaseEvicted. The caller holds s.mu.
func (s *Session) disown(next Phase) {
	if s.enter(next) {
		s.durable = false
	}
}

// Abandon deletes a session here without telling the cluster, since another node has it. s may be
// nil.
func (s *Session) Abandon() {
	s = s.lockLive()
	if s == nil {
		return
	}
	c := s.takeConn()
	s.disown(PhaseMoved) // has no effect if the phase is PhaseEvicted already
	s.b.journal.Drop(s)
	u := s.place.Unread()
	waits, _ := s.place.takeMove()
	s.unlock()
	finishEach(waits, packets.ServerUnavailable)
	if u != nil {
		u.Refuse(packets.ServerUnavailable)
	}
	if c != nil {
		c.kick(closeReason{
			code:   packets.ServerUnavailable,
			reason: "this node was separated from its cluster",
		})
	}
	s.End()
}
