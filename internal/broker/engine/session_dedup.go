package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A failover or a move can bring a session the same message twice, or an old one late. The seen
// set, the watermarks and the deduplication history in this file recognise such messages.

// markSeen records that the session has a message of which a copy may still arrive. filter is that
// of Collected. For messages of shared groups, see dropGroupDuplicates. The caller holds s.mu,
// unless no other goroutine knows the session yet.
func (s *Session) markSeen(e *core.Entry, filter string) {
	if e.Share != "" {
		return
	}
	extras := s.ensureExtras()
	if extras.seen == nil {
		extras.seen = reroute.NewSeen(s.b.Now().Add(dedup.RerouteTimeout).UnixNano())
		s.b.sessions.addTimer(s.b.sessions.timeAfter(dedup.RerouteTimeout+1), s.clientID)
	}
	extras.seen.Add(e.Msg.ID, filter)
}

// markRestored is markSeen for an entry from the failed node.
func (s *Session) markRestored(e *core.Entry) {
	s.markSeen(e, "")
	if isInStream(e) {
		s.extras.seen.RaiseWatermark(e.Msg)
	}
}

// isInStream reports whether an entry has arrived in the order of its publisher. Retained messages
// are sent at any time after a SUBSCRIBE, and the program and bridges may publish on several
// goroutines.
func isInStream(e *core.Entry) bool {
	return e.Share == "" && !e.Retain && e.Msg.Publisher != "" && !isReserved(e.Msg.Publisher)
}

// forgetSeen deletes the seen set if it has expired, and otherwise returns how long it is still
// needed. The caller holds s.mu.
func (s *Session) forgetSeen(now int64) time.Duration {
	seen := s.readExtras().seen
	left := seen.Left(now)
	if seen != nil && left == 0 {
		s.extras.seen = nil
		s.releaseExtras()
	}
	return left
}

// failedNodeMayHaveSent reports whether a node that failed may have sent the client a message of
// QoS 1 that its publisher repeats. A node sends such messages before they are replicated. If the
// client acknowledges one at once, no other node ever learns of it.
//
// For a shared group, the failure of any node counts: the member that has had the message may still
// get it from the one that takes it now.
func (s *Session) failedNodeMayHaveSent(e *core.Entry) bool {
	state := s.b.cluster.State()
	return state.WasFailedOver(s.clientID) || (e.Share != "" && state.HasFailures())
}

// wasSeen reports whether a restored session has already had a message, either from the failed
// node or from the node that sent it there. The caller holds s.mu.
func (s *Session) wasSeen(r *Routed, e *core.Entry, filter string) bool {
	seen := s.readExtras().seen
	had := seen.Has(e.Msg.ID) && e.Share == ""
	if r.target.IsSet() {
		had = seen.Has(e.Msg.ID) || seen.IsBelowWatermark(e.Msg) || s.hasQueued(e)
	}
	return had && !seen.IsForFurtherSubscription(e, filter)
}

// isCopy reports whether a failover has given the subscription the message in another way, or may
// have. taken is then the result of Broker.deliver.
func (r *Routed) isCopy(sub *Subscription, qos packets.QoS, share string) (isCopy, taken bool) {
	s, isShared := sub.s, share != ""
	switch {
	case r.target.IsSet() &&
		(s == nil || !r.target.Includes(s.clientID, s.failovers) || r.isEarlierThan(sub)):
		return true, false // the session has already had the message, or must not get this copy
	case !isShared && !r.target.IsSet() && s != nil && s.failovers.IsUnknownAt(r.senderIndex):
		return true, false // with QoS 0 too, since the client may have got it from the failed node
	case !isShared && r.seen && (qos == 0 || sub.local != nil):
		return true, false
	case qos == 0 && r.origin != nil && r.origin.Will != 0 && r.origin.Again != 0:
		// The client may have had the will, and then its group has too; see Node.BeginWill.
		return true, isShared && sub.connected()
	}
	return false, false
}

// setWatermarks sets sub.watermarks for a subscription that a client makes. The subscription must
// not be in the index yet, so that none of these batches can have reached it. One that replaces
// another one continues it [MQTT-3.8.4-4]. The caller holds s.mu.
func (s *Session) setWatermarks(sub, old *Subscription) {
	switch {
	case old != nil:
		sub.watermarks = old.watermarks
	case s.conn != nil && s.durable && !sub.shared && s.b.cluster != nil:
		sub.watermarks = s.withoutOverlap(sub, s.b.cluster.handledBatches.All())
	}
	if sub.watermarks != nil && s.b.cluster != nil {
		sub.watermarks = s.b.cluster.handledBatches.Share(sub.watermarks)
	}
}

// maxOverlapChecks limits the work for one SUBSCRIBE. In a session with more subscriptions, a new
// one excludes no message. So it may get one late, but loses none.
const maxOverlapChecks = 64

// withoutOverlap removes from marks the batches that the session gets through a subscription that
// overlaps sub, since the client may replace that one by sub. The caller holds s.mu.
func (s *Session) withoutOverlap(sub *Subscription, marks *dedup.Watermarks) *dedup.Watermarks {
	if marks == nil || s.subs.Len() > maxOverlapChecks {
		return nil
	}
	for other := range s.subs.All() {
		if other == sub || other.shared || !topics.Overlap(other.match(), sub.match()) {
			continue
		}
		for i, last := range *marks {
			(*marks)[i].Number = min(last.Number, other.watermarks.LastOf(last.Origin))
		}
	}
	return marks
}

// isEarlierThan reports whether the message had been sent to a failed node before the subscription
// existed.
func (r *Routed) isEarlierThan(sub *Subscription) bool {
	return sub.isLaterThan(r.id, r.target.FirstBatch)
}

func (sub *Subscription) isLaterThan(id core.ID, firstBatch uint64) bool {
	return firstBatch != 0 && firstBatch <= sub.watermarks.LastOf(id.Origin)
}

// While a session is moving here, messages for it are collected (node/takeover.go). The session may
// already have had some of them, by an earlier transmission (package dedup), and perhaps only its
// previous owner node knows that: with a shared store, the replicated log learns it later, and by
// then the exchange may be complete and forgotten. So the previous owner node sends, with the
// session, which messages the session has had by which exchange, and which repetitions it has
// dropped since the move began. Until the move is committed, only this counts: the replicated log
// also has messages that reached the previous owner node after it had sent the session.

// Collected is a message that has arrived for a session that is not complete on this node.
type Collected struct {
	core.Entry
	// filter is the TopicFilter that matched, with WithDeliveryPerSubscription.
	filter string
	origin *core.Origin // nil unless the message may be published again
	free   uint64       // see dedup.History.Has
	// isChecked is set if the rights counted as valid when it came; see withRightsOf.
	isChecked bool
}

// collect keeps a message until the session is complete. The caller holds s.mu.
func (s *Session) collect(e core.Entry, filter string, o *core.Origin) {
	c := Collected{Entry: e, filter: filter, origin: o, isChecked: !s.areRightsOutdated()}
	if o != nil {
		c.free = s.b.cluster.State().Delivered.FreeSince(e.Msg.Publisher, o)
	}
	extras := s.ensureExtras()
	extras.Collected = append(extras.Collected, c)
}

// recordDelivery is dedup.Registry.Take for the present phase of the session. The caller holds
// s.mu.
func (s *Session) recordDelivery(m *core.Message, to dedup.Recipient, again bool) (first bool) {
	delivered := &s.b.cluster.State().Delivered
	if !s.phase.Arrives() {
		return delivered.Take(m.Publisher, m.Origin, to, again)
	}
	free := delivered.FreeSince(m.Publisher, m.Origin)
	return !s.readExtras().History.Has(m.Publisher, m.Origin, to.Filter, free) &&
		delivered.TakeArriving(m.Publisher, m.Origin, to)
}

// recordDuplicate records that a message was dropped because the session has had it. The caller
// holds s.mu.
func (s *Session) recordDuplicate(id MsgID) {
	if s.phase != phase.Fetching {
		s.readExtras().offered.AddDuplicate(id)
	}
}

// recordDropAtLimit records a message for which the session has no room. The caller holds s.mu.
func (s *Session) recordDropAtLimit(e *core.Entry) {
	if e.Share == "" && s.phase != phase.Fetching {
		s.readExtras().offered.AddDrop(e.Msg.ID)
	}
}
