package engine

import (
	"github.com/shoalmq/shoal/internal/broker/retain"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Only a few retained messages of a SUBSCRIBE are in the session's queue at a time, so a crash
// would lose the others. Therefore the subscription is stored with retainedPending before the
// SUBACK, and stored again when its last retained message is in the queue. A client that resumes a
// session with that flag gets all retained messages of the subscription again (gap retained-again).

// markRetainedPending sets the flag of the new subscriptions that have retained messages to get. It
// reports whether it has changed any.
func (s *Session) markRetainedPending(pending []pendingSubscribe) (changed bool) {
	if !s.checkPersistent() {
		return false
	}
	for _, ps := range pending {
		for i, sub := range ps.made {
			if sub == nil || sub.qos == 0 || !sub.getsRetained(ps.isNew[i]) ||
				!s.b.hasRetained(sub) {
				continue
			}
			s.lock()
			changed = s.setRetainedPending(sub.filter, true) || changed
			s.unlock()
		}
	}
	return changed
}

func (b *Broker) hasRetained(sub *Subscription) bool {
	return b.retainedStore.Any(sub.match(), func(uint64, core.ID) bool { return true })
}

// setRetainedPending sets and stores the flag, and reports whether it has changed. The caller holds
// s.mu.
func (s *Session) setRetainedPending(filter string, pending bool) bool {
	sub := s.subs.Get(filter)
	if sub == nil || sub.retainedPending == pending || !s.phase.Lives() {
		return false
	}
	sub.retainedPending = pending
	s.logSubscription(sub)
	return true
}

// resumeRetained starts the replays again that a crash has ended. The caller holds s.mu, and has
// attached the connection.
func (s *Session) resumeRetained() {
	if s.replays != nil {
		return // those of the last connection go on
	}
	for sub := range s.subs.All() {
		if !sub.retainedPending {
			continue
		}
		d := new(retain.Dedup)
		d.Begin(s.b.Nano())
		if cl := s.b.cluster; cl != nil {
			// The replay waits for a round, because the queue may already have messages that
			// replace retained ones, and which this node has not applied yet (guarantee 6).
			d.AwaitRound(cl.rounds.NextRound())
		}
		sub.retainedDedup.Store(d)
		last := s.b.retainedStore.LastNumber()
		s.replays = s.replays.Add(&replay{sub: sub, dedup: d, lastNumber: last})
	}
	if s.replays != nil {
		s.b.wg.Go(s.replayRest)
	}
}
