package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// A failover or a move can bring a session the same message twice, or an old one late. The seen
// set, the watermarks and the deduplication history in this file recognise such messages.

// markSeen records that the session had a message when it was restored. A copy of the message may
// arrive from another node after the client has acknowledged it, when the session's queue no longer
// has it. For messages of shared groups, see dropGroupDuplicates. The caller holds s.mu, unless no
// other goroutine knows the session yet.
func (s *Session) markSeen(e *core.Entry) {
	if e.Share != "" {
		return
	}
	s.ensureSeen()
	s.extras.seen[e.Msg.ID] = struct{}{}
}

// hasSeen reports whether a message is in the seen set. The caller holds s.mu.
func (s *Session) hasSeen(id MsgID) bool {
	_, seen := s.readExtras().seen[id]
	return seen
}

// ensureSeen creates the seen set, and the timer that frees it when no copy can arrive any more.
func (s *Session) ensureSeen() {
	if s.readExtras().seen == nil {
		s.ensureExtras().seen = make(map[MsgID]struct{})
		s.ensureExtras().seenUntil = s.b.Now().Add(dedup.RerouteTimeout).UnixNano()
		s.b.sessions.addTimer(s.b.sessions.timeAfter(dedup.RerouteTimeout+1), s.clientID)
	}
}

// markSeenFor is markSeen for a message that arrives after a failover. filter is that of Collected.
func (s *Session) markSeenFor(e *core.Entry, filter string) {
	s.markSeen(e)
	if filter == "" || e.Share != "" {
		return
	}
	extras := s.ensureExtras()
	if extras.seenFor == nil {
		extras.seenFor = make(map[MsgID][]string)
	}
	extras.seenFor[e.Msg.ID] = append(extras.seenFor[e.Msg.ID], filter)
}

// isForFurtherSubscription reports whether the session has got a message since it was restored, but
// only for other subscriptions. The caller holds s.mu.
func (s *Session) isForFurtherSubscription(e *core.Entry, filter string) bool {
	filters := s.readExtras().seenFor[e.Msg.ID]
	return e.Share == "" && len(filters) > 0 && !slices.Contains(filters, filter)
}

// forgetSeen deletes the seen set and the watermarks if they have expired, and otherwise returns
// how long it is still needed. The caller holds s.mu.
func (s *Session) forgetSeen(now int64) time.Duration {
	switch {
	case s.readExtras().seen == nil:
		return 0
	case now <= s.readExtras().seenUntil:
		return time.Duration(s.readExtras().seenUntil-now) + 1
	}
	s.extras.seen = nil
	s.extras.seenFor = nil
	s.extras.seenUntil = 0
	s.extras.watermarks = nil
	s.releaseExtras()
	return 0
}

// Stream identifies the messages that one publisher sent through one node. They reach every other
// node in order.
type Stream struct {
	Origin    uint64
	Publisher string
}

// raiseWatermark raises the watermark of an entry's stream to that entry, which was restored. Since
// messages arrive in order, the failed node had already handled all earlier ones of the stream. If
// such a message is not in the session, the client has acknowledged it, or it was published before
// the subscription. Retained messages are not counted, because they are sent at any time after a
// SUBSCRIBE. Nor are those of the program and of bridges, which may publish on several goroutines.
// No other goroutine knows the session yet.
func (s *Session) raiseWatermark(e *core.Entry) {
	m := e.Msg
	if !isInStream(e) {
		return
	}
	if s.readExtras().watermarks == nil {
		s.ensureExtras().watermarks = make(map[Stream]uint64)
	}
	k := Stream{m.ID.Origin, m.Publisher}
	s.ensureExtras().watermarks[k] = max(s.readExtras().watermarks[k], m.ID.Number)
}

// isInStream reports whether an entry counts for raiseWatermark.
func isInStream(e *core.Entry) bool {
	return e.Share == "" && !e.Retain && e.Msg.Publisher != "" && !isReserved(e.Msg.Publisher)
}

// isBelowWatermark reports whether the failed node had already handled a message that was on its
// way to it. The caller holds s.mu.
func (s *Session) isBelowWatermark(m *core.Message) bool {
	return m.Publisher != "" &&
		m.ID.Number <= s.readExtras().watermarks[Stream{m.ID.Origin, m.Publisher}]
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
func (s *Session) wasSeen(r *Routed, e *core.Entry) bool {
	seen := s.hasSeen(e.Msg.ID)
	if r.failoverIndex == 0 {
		return seen && e.Share == ""
	}
	return seen || s.isBelowWatermark(e.Msg) || s.hasQueued(e)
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
	return sub.isLaterThan(r.id, r.firstBatch)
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
	if !s.phase.arrives() {
		return delivered.Take(m.Publisher, m.Origin, to, again)
	}
	free := delivered.FreeSince(m.Publisher, m.Origin)
	return !s.readExtras().History.Has(m.Publisher, m.Origin, to.Filter, free) &&
		delivered.TakeArriving(m.Publisher, m.Origin, to)
}

// MaxDuplicates bounds the duplicates of a Session. If it is reached, the move begins again.
const MaxDuplicates = 4096

// recordDuplicate records that a message was dropped because the session has had it. The caller
// holds s.mu.
func (s *Session) recordDuplicate(id MsgID) {
	if s.readExtras().offered != nil && s.phase != PhaseFetching &&
		len(s.readExtras().duplicates) < MaxDuplicates {
		extras := s.ensureExtras()
		extras.duplicates = append(extras.duplicates, id)
	}
}

// recordDropAtLimit records a message for which the session has no room. The next owner may have
// collected it, and would queue it behind later ones [MQTT-4.6.0-5]. Drops fill only half of the
// duplicates, since a flood would otherwise make the move begin again for ever. The caller holds
// s.mu.
func (s *Session) recordDropAtLimit(e *core.Entry) {
	if e.Share == "" && len(s.readExtras().duplicates) < MaxDuplicates/2 {
		s.recordDuplicate(e.Msg.ID)
	}
}
