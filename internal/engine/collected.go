package engine

import (
	"github.com/shoalmq/shoal/internal/dedup"
	core "github.com/shoalmq/shoal/internal/session"
)

// While a session is moving here, messages for it are collected (takeover.go). The session may
// already have had some of them, by an earlier transmission (package dedup), and perhaps only its
// previous home knows that: with a shared store, the replicated log learns it later, and by then
// the exchange may be complete and forgotten. So the previous home sends, with the session, which
// messages the session has had by which exchange, and which repetitions it has dropped since the
// move began. Until the move is agreed, only this counts: the replicated log also has messages that
// reached the previous home after it had sent the session.

// collected is a message that has arrived for a session that is not complete on this node.
type collected struct {
	core.Entry
	// filter is the TopicFilter that matched, with WithDeliveryPerSubscription.
	filter string
	origin *core.Origin // nil unless the message may be published again
	free   uint64       // see dedup.History.Has
}

// collect keeps a message until the session is complete. The caller holds s.mu.
func (s *session) collect(e core.Entry, filter string, o *core.Origin) {
	c := collected{Entry: e, filter: filter, origin: o}
	if o != nil {
		c.free = s.b.cluster.state.Delivered.FreeSince(e.Msg.Publisher, o)
	}
	s.collected = append(s.collected, c)
}

// recordDelivery is dedup.Registry.Take for the present phase of the session. The caller holds
// s.mu.
func (s *session) recordDelivery(m *core.Message, to dedup.Recipient, again bool) (first bool) {
	delivered := &s.b.cluster.state.Delivered
	if !s.phase.arrives() {
		return delivered.Take(m.Publisher, m.Origin, to, again)
	}
	free := delivered.FreeSince(m.Publisher, m.Origin)
	return !s.history.Has(m.Publisher, m.Origin, to.Filter, free) &&
		delivered.TakeArriving(m.Publisher, m.Origin, to)
}

// repetitionsLimit bounds session.repetitions. If it is reached, the move begins again.
const repetitionsLimit = 4096

// repetition records that a message was dropped because the session has had it. The caller holds
// s.mu.
func (s *session) repetition(id msgID) {
	if s.offered != nil && s.phase != phaseGathering && len(s.repetitions) < repetitionsLimit {
		s.repetitions = append(s.repetitions, id)
	}
}
