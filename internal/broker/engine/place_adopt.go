package engine

import (
	"cmp"
	"iter"
	"math"
	"time"

	core "github.com/shoalmq/shoal/internal/state/session"
)

// A successor does not restore the session of an offline client, but adopts it: it makes a record
// that lacks the queue. That is read when the session wakes (place_unread.go).

// Adoption is what the sessions have in common that a node adopts in one failover.
type Adoption struct {
	Term            uint64 // see Member.Term
	NothingRerouted bool   // see fsm.FailoverSession
	lastBroadcast   uint64
}

// BeginAdoption is called before Node.AdoptionFor returns a channel for the failover. The adopted
// sessions without a stored position take all broadcasts from then on.
func (cl *Cluster) BeginAdoption() Adoption {
	return Adoption{Term: cl.Term(), lastBroadcast: cl.b.broadcasts.last.Load()}
}

// Adopt makes the record of a session.
func (cl *Cluster) Adopt(in *FailoverSession, a Adoption) {
	r := &cl.b.sessions
	old, s := cl.beginRestore(in)
	s.place.SetTerm(a.Term)
	s.inAbsent.Store(true)
	s.restoreExpiry(in.Stored)
	s.lastBroadcast = cmp.Or(in.Stored.LastBroadcast, a.lastBroadcast)
	s.hasPosition = in.Stored.LastBroadcast != 0
	s.place.unread = &UnreadSession{nothingRerouted: a.NothingRerouted}
	for filter, record := range in.Stored.Subscriptions.All() {
		if sub, d := s.readRestored(filter, record); sub != nil {
			s.subs.Put(sub)
			s.restrictions = s.restrictions.With(filter, d.Restriction)
			s.takeSubscription()
		}
	}
	var paged core.Paged
	paged.Size, paged.FirstExpiry = in.Stored.Queued()
	paged.Listed = in.Stored.ListedBytes()
	if paged.Len > 0 { // for lists and limits, until the queue is read
		paged.From, paged.Through = 1, in.Stored.Top
		s.queue.ResumeRange(&paged)
	}
	s.countInQuota()
	if left := s.firstDue(paged.FirstExpiry); left != math.MaxInt64 {
		s.expiresAt = r.timeAfter(left)
	}
	isSuspended := s.restrictions != nil
	for !r.putAdopted(old, s, &core.Idle{Paged: paged}) {
		old = r.Wake(s.clientID)
		if old != nil && old.isOwned() {
			s.removeFromQuota() // the client has a new session
			return
		}
		old.Abandon()
	}
	if !s.hasPosition {
		cl.b.broadcasts.unpositioned.Add(1)
	}
	if s.expiresAt != 0 {
		r.addTimer(s.expiresAt, s.clientID)
	}
	if isSuspended {
		r.Wake(s.clientID) // see checkRestored
	}
}

// firstDue returns the time until the session or its first message expires, or math.MaxInt64.
func (s *Session) firstDue(firstExpiry int64) time.Duration {
	left := time.Duration(math.MaxInt64)
	if s.expiry != NeverExpires {
		left = s.remainingExpiry()
	}
	if firstExpiry != 0 {
		left = min(left, time.Duration(firstExpiry-s.b.Nano()))
	}
	return left
}

// putAdopted is putAfter for a session that hibernates from the start.
func (r *Sessions) putAdopted(old, s *Session, queue *core.Idle) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.hasOnly(s.clientID, old) {
		return false
	}
	for sub := range s.subs.All() {
		r.addAbsent(sub)
		r.b.sys.Watch(sub.filter, 1)
	}
	r.putRecord(s, queue)
	return true
}

// AbsentFilters returns the filters in Sessions.absent.
func (cl *Cluster) AbsentFilters() iter.Seq[string] { return cl.b.sessions.absent.Filters() }

// adoptionFor is Node.AdoptionFor for any broker.
func (b *Broker) adoptionFor(topic string) <-chan struct{} {
	if b.cluster == nil {
		return nil
	}
	return b.cluster.node.AdoptionFor(topic)
}

// awaitAdoption waits for a result of adoptionFor, until the broker stops.
func (b *Broker) awaitAdoption(adopted <-chan struct{}) {
	if adopted != nil {
		select {
		case <-adopted:
		case <-b.life.Done():
		}
	}
}
