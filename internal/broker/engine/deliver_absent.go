package engine

import (
	"math"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/packets"
)

// matchAll is match for a message that is about to be delivered. It also wakes the sessions that
// must queue the message, and adds their subscriptions, unless the message becomes a broadcast for
// them. It reports whether there is a subscriber beyond batch.matches.
func (batch *Batch) matchAll() (others bool) {
	b := batch.b
	r := &b.sessions
	adopted := b.adoptionFor(batch.routed.packet.TopicName)
	version := r.absent.Version()
	wasEmpty := r.absent.Len() == 0
	batch.match()
	staysEmpty := wasEmpty && r.absent.Len() == 0 && r.absent.Version() == version
	if adopted == nil && staysEmpty || batch.routed.groupsOnly {
		return false
	}
	if (adopted != nil || batch.isForManyAbsent()) && batch.deferForAbsent(adopted) {
		return true
	}
	r.mu.RLock() // no subscription moves between the indexes meanwhile
	batch.match()
	pairs := batch.absent.Matches(&r.absent, batch.routed.packet.TopicName, math.MaxInt)
	r.mu.RUnlock()
	if len(pairs) == 0 {
		return false
	}
	batch.woken = append(batch.woken[:0], batch.matches...)
	for len(pairs) > 0 {
		n := 1
		for n < len(pairs) && pairs[n].Member == pairs[0].Member {
			n++
		}
		batch.wakeFor(pairs[:n])
		pairs = pairs[n:]
	}
	batch.matches = batch.woken
	batch.recipients = len(batch.matches)
	return true
}

// wakeFor adds the subscriptions of one session to batch.woken. A message that the session would
// only drop does not wake it.
func (batch *Batch) wakeFor(pairs []chunks.Pair) {
	b, r := batch.b, &batch.routed
	id := pairs[0].Member
	if !slices.ContainsFunc(pairs, batch.mayQueueFor) && b.sessions.sleepsUnrestricted(id) {
		if !isSys(r.packet.TopicName) && r.failoverIndex == 0 && !r.seen {
			b.Drop(metrics.DroppedEvent{
				ClientID: strings.Clone(id), TopicName: r.Message().TopicName,
				Reason: metrics.DropOffline,
			})
		}
		return
	}
	b.sessions.Get(id).VisitLive(func(s *Session) {
		for _, p := range pairs {
			if sub := s.subs.Get(p.Filter); sub != nil {
				batch.woken = append(batch.woken, sub)
			}
		}
		if s.unread != nil {
			b.cluster.node.Hurry(s.unread)
		}
	})
}

// mayQueueFor reports whether the routed message may wait for a subscription in Sessions.absent.
func (batch *Batch) mayQueueFor(p chunks.Pair) bool {
	compatibility := &batch.b.cfg.Compatibility
	return compatibility.QueueQoS0 ||
		compatibility.outgoing(packets.QoS(p.Value[0]), batch.routed.QoS()) > 0
}

// queuesForAbsent reports whether the routed message matches a subscription of QoS 1 or 2 in
// Sessions.absent, for whose ClientID counts returns true.
func (batch *Batch) queuesForAbsent(counts func(clientID string) bool) (queues bool) {
	sessions, m := &batch.b.sessions, batch.routed.forRights()
	sessions.absent.Match(m.Topic, func(p chunks.Pair) bool {
		queues = p.Value[0] > 0 && counts(p.Member) && sessions.isGranted(p, m)
		return !queues
	})
	return queues
}

// isGranted is Session.isGranted for a subscription in Sessions.absent. It wakes nobody.
func (r *Sessions) isGranted(p chunks.Pair, m rights.Message) (granted bool) {
	r.mu.RLock()
	s, refs := r.live[p.Member], r.references[p.Member]
	granted = refs == nil || refs.restrictions.of(p.Filter).Allows(m.Topic)
	r.mu.RUnlock()
	if s != nil {
		s.Visit(func() { granted = s.restrictionOf(p.Filter).Allows(m.Topic) })
	}
	return granted
}

// sleepsUnrestricted reports whether a session sleeps, and may read all that it has subscribed to.
func (r *Sessions) sleepsUnrestricted(id string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	refs := r.references[id]
	return r.live[id] == nil && (refs == nil || refs.restrictions == nil)
}
