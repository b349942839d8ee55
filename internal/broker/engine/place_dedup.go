package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A failover or a move can bring a session the same message twice, or an old one late. The seen
// set, the watermarks and the deduplication history in this file recognise such messages.

// markSeen records that the session has a message of which a copy may still arrive. filter is that
// of Collected. For messages of shared groups, see dropGroupDuplicates. The caller holds s.mu,
// unless no other goroutine knows the session yet.
func (p *Place) markSeen(e *core.Entry, filter string) {
	s := p.s
	if e.Share != "" {
		return
	}
	t := p.ensureTransit()
	if t.seen == nil {
		t.seen = reroute.NewSeen(s.b.Now().Add(dedup.RerouteTimeout).UnixNano())
		s.b.sessions.addTimer(s.b.sessions.timeAfter(dedup.RerouteTimeout+1), s.clientID)
	}
	t.seen.Add(e.Msg.ID, filter)
}

// markRestored is markSeen for an entry from the failed node.
func (p *Place) markRestored(e *core.Entry) {
	p.markSeen(e, "")
	if isInStream(e) {
		p.transit().seen.RaiseWatermark(e.Msg)
	}
}

// isInStream reports whether an entry has arrived in the order of its publisher. Retained messages
// are sent at any time after a SUBSCRIBE, and the application and bridges may publish on several
// goroutines.
func isInStream(e *core.Entry) bool {
	return e.Share == "" && !e.Retain && e.Msg.Publisher != "" && !naming.IsReserved(e.Msg.Publisher)
}

// forgetSeen deletes the seen set if it has expired, and otherwise returns how long it is still
// needed. The caller holds s.mu.
func (p *Place) forgetSeen(now int64) time.Duration {
	seen := p.transit().seen
	left := seen.Left(now)
	if seen != nil && left == 0 {
		p.transit().seen = nil
		p.s.releaseExtras()
	}
	return left
}

// failedNodeMayHaveSent reports whether a node that failed may have sent the client a QoS 1 message
// that its publisher repeats. A node sends such messages before they are replicated. If the client
// acknowledges one at once, no other node ever learns of it.
//
// For a shared group, the failure of any node counts: the member that has had the message may still
// get it from the one that takes it now.
func (p *Place) failedNodeMayHaveSent(e *core.Entry) bool {
	state := p.s.b.cluster.State()
	return state.WasFailedOver(p.s.clientID) || (e.Share != "" && state.HasFailures())
}

// wasSeen reports whether a restored session has already had a message, either from the failed
// node or from the node that sent it there. The caller holds s.mu.
func (p *Place) wasSeen(r *Routed, e *core.Entry, filter string) bool {
	seen := p.transit().seen
	had := seen.Has(e.Msg.ID) && e.Share == ""
	if r.target.IsSet() {
		had = seen.Has(e.Msg.ID) || seen.IsBelowWatermark(e.Msg) || p.hasQueued(e)
	}
	return had && !seen.IsForFurtherSubscription(e, filter)
}

// isCopy reports whether a failover has given the subscription the message in another way, or may
// have. taken is then the result of Broker.deliver.
func (r *Routed) isCopy(sub *Subscription, qos packets.QoS, share string) (isCopy, taken bool) {
	s, isShared := sub.s, share != ""
	switch {
	case r.target.IsSet() &&
		(s == nil || !r.target.Includes(s.clientID, s.place.failovers) ||
			r.isEarlierThan(sub)):
		return true, false // the session has already had the message, or must not get this copy
	case !isShared && !r.target.IsSet() && r.senderIndex != 0 && s != nil &&
		s.place.failovers.IsUnknownAt(r.senderIndex):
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
	sub.watermarks = s.b.cluster.shareWatermarks(sub.watermarks)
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
// dropped since the move started. Until the move is committed, only this counts: the replicated log
// also has messages that reached the previous owner node after it had sent the session.

// Collected is a message that has arrived for a session that is not complete on this node.
type Collected struct {
	core.Entry
	// filter is the TopicFilter that matched, with WithDeliveryPerSubscription.
	filter string
	origin *core.Origin // nil unless the message may be published again
	free   uint64       // see dedup.History.Has
	// isChecked is set if the permissions counted as valid when it came; see
	// withRightsOf.
	isChecked bool
}

// collect keeps a message until the session is complete. The caller holds s.mu.
func (p *Place) collect(e core.Entry, filter string, o *core.Origin) {
	c := Collected{Entry: e, filter: filter, origin: o, isChecked: !p.s.areRightsOutdated()}
	if o != nil {
		c.free = p.s.b.cluster.State().Delivered.FreeSince(e.Msg.Publisher, o)
	}
	t := p.ensureTransit()
	t.Collected = append(t.Collected, c)
}

// collectRouted is collect for the routed message, which may have been on its way to a failed node.
func (p *Place) collectRouted(r *Routed, e *core.Entry, filter string) {
	if !r.isFromFailedNode() {
		p.collect(*e, filter, r.origin)
		return
	}
	early := Collected{Entry: *e, filter: filter, isChecked: !p.s.areRightsOutdated()}
	transit := p.ensureTransit()
	transit.Early = append(transit.Early, early)
}

// recordDelivery is dedup.Registry.Take for the present phase of the session. The caller holds
// s.mu.
func (p *Place) recordDelivery(m *core.Message, to dedup.Recipient, again bool) (first bool) {
	delivered := &p.s.b.cluster.State().Delivered
	if !p.s.phase.Arrives() {
		return delivered.Take(m.Publisher, m.Origin, to, again)
	}
	free := delivered.FreeSince(m.Publisher, m.Origin)
	return !p.transit().History.Has(m.Publisher, m.Origin, to.Filter, free) &&
		delivered.TakeArriving(m.Publisher, m.Origin, to)
}

// recordDuplicate records that a message was dropped because the session has had it. The caller
// holds s.mu.
func (p *Place) recordDuplicate(id MsgID) {
	if p.s.phase != PhaseFetching {
		p.transit().offered.addDuplicate(id)
	}
}

// recordDropAtLimit records a message for which the session has no space. The caller holds s.mu.
func (p *Place) recordDropAtLimit(e *core.Entry) {
	if o := p.transit().offered; o != nil && e.Share == "" && p.s.phase != PhaseFetching {
		o.addDrop(e.Msg.ID)
	}
}

// isDuplicate reports whether the session, or the member of the shared group, has already had the
// message. Otherwise it records that it has now. It also sets the flags of e that depend on this.
// The caller holds s.mu.
func (p *Place) isDuplicate(batch *Batch, e *core.Entry, filter string) bool {
	r := &batch.routed
	if r.groupsOnly && (p.hasQueued(e) || p.s.b.cluster.isSurplus(e)) {
		// this is a second copy: a node failed before it could report the result
		return true
	}
	e.Redelivered = e.Share != "" && r.groupsOnly
	if r.origin != nil && !p.recordFirstDelivery(batch, e, filter) {
		p.recordDuplicate(e.Msg.ID)
		return true
	}
	p.forgetSeen(batch.nano)
	return !p.s.phase.Collects() && p.wasSeen(r, e, filter)
}

// recordFirstDelivery records that the session is getting a message that may be published again. It
// returns false if the session has already had it. The caller holds s.mu.
func (p *Place) recordFirstDelivery(batch *Batch, e *core.Entry, filter string) bool {
	s := p.s
	persistent := s.stores(e) || s.phase.Arrives() || s.phase.Collects()
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID, Filter: filter}
	delivered := &s.b.cluster.State().Delivered
	switch {
	case e.Share != "": // recorded for the group; see RecordGroupDelivery
	case !persistent: // but it may have had the message on an earlier connection
		return !batch.routed.seen && !delivered.Has(e.Msg.Publisher, e.Msg.Origin, to)
	case !p.recordDelivery(e.Msg, to, batch.routed.target.IsSet()):
		return false
	case s.b.cluster.State().ForgetIfOver(e.Msg.Publisher, e.Msg.Origin):
		return false // the will ended after RecordArrival
	}
	e.Fresh = persistent
	p.markIfRepeated(e, batch.routed.origin)
	return true
}

// markIfRepeated gives DUP to a message that its publisher has repeated, if the client may have had
// it from a failed node. o may be nil. The caller holds s.mu.
func (p *Place) markIfRepeated(e *core.Entry, o *core.Origin) {
	if o != nil && o.Again != 0 && p != nil && p.failedNodeMayHaveSent(e) {
		e.PossiblyDelivered = e.QoS == 1
	}
}

// gotRetained records that the session has a retained message that its publisher may still send
// again, because the exchange is not over. The caller holds s.mu.
func (p *Place) gotRetained(e *core.Entry, sub *Subscription) {
	m := e.Msg
	if m.Origin == nil || e.QoS == 0 || p == nil {
		return
	}
	s := p.s
	delivered := &s.b.cluster.State().Delivered
	topic := dedup.Recipient{Kind: dedup.Retained, Name: m.TopicName}
	if !delivered.Has(m.Publisher, m.Origin, topic) {
		return
	}
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	if s.b.cfg.PerSubscription {
		to.Filter = sub.filter
	}
	delivered.Take(m.Publisher, m.Origin, to, false)
}

// isRecordedOnlyHere reports whether only this node knows that the session has got a message whose
// exchange with the publisher is open. If this node fails, only the entry can then tell its
// successor that a repetition is a duplicate. The caller holds s.mu.
func (p *Place) isRecordedOnlyHere(e *core.Entry) bool {
	if !e.Fresh || p == nil {
		return false
	}
	s, m := p.s, e.Msg
	delivered := &s.b.cluster.State().Delivered
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	if !s.b.cfg.PerSubscription {
		return delivered.HasLocally(m.Publisher, m.Origin, to)
	}
	for sub := range s.subs.All() {
		to.Filter = sub.filter
		if delivered.HasLocally(m.Publisher, m.Origin, to) {
			return true
		}
	}
	return false
}
