package engine

import (
	"time"

	core "github.com/shoalmq/shoal/internal/session"
)

// forgetHad deletes the list if its time is over, and otherwise returns how long it is still
// needed. The caller holds s.mu.
func (s *session) forgetHad(now int64) time.Duration {
	switch {
	case s.had == nil:
		return 0
	case now <= s.hadUntil:
		return time.Duration(s.hadUntil-now) + 1
	}
	s.had, s.upTo = nil, nil
	return 0
}

// expireHad frees the list when no copy of its messages can arrive any more.
func (s *session) expireHad() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := s.forgetHad(s.b.nano()); left > 0 && s.b.cluster.life.Err() == nil {
		time.AfterFunc(left, s.expireHad)
	}
}

// rerouteTime is how long after the loss of a node a message may still arrive that was on its way
// there. Every node sends such messages on as soon as it hears of the loss, so a minute is ample.
const rerouteTime = time.Minute

// inherit records that the session had a message when it was adopted. A copy of the message may
// arrive from another node after the client has acknowledged it, when the session's queue no
// longer has it. For messages of shared groups, see groupcopies.go. The caller holds s.mu, or is
// the only one that knows the session.
func (s *session) inherit(e *core.Entry) {
	if e.Share != "" {
		return
	}
	if s.had == nil {
		s.had = make(map[msgID]struct{})
		s.hadUntil = s.b.now().Add(rerouteTime).UnixNano()
		time.AfterFunc(rerouteTime, s.expireHad)
	}
	s.had[e.Msg.ID] = struct{}{}
}

// stream identifies the messages that one publisher sent through one node. They reach every other
// node in order.
type stream struct {
	origin    uint64
	publisher string
}

// hadUpTo notes which message of its stream an inherited entry is. Since messages arrive in
// order, the lost node had already handled all earlier ones of the stream. If such a message is
// not in the session, the client has acknowledged it, or it was published before the
// subscription. Retained messages are not counted, because they are sent at any time after a
// SUBSCRIBE. Nor are those of the program and of bridges, which may publish on several goroutines.
// The caller is the only one that knows the session.
func (s *session) hadUpTo(e *core.Entry) {
	m := e.Msg
	if e.Share != "" || e.Retain || m.Publisher == "" || isOwn(m.Publisher) {
		return
	}
	if s.upTo == nil {
		s.upTo = make(map[stream]uint64)
	}
	k := stream{m.ID.Origin, m.Publisher}
	s.upTo[k] = max(s.upTo[k], m.ID.Number)
}

// passedBy reports whether the lost node had already handled a message that was on its way to it.
// The caller holds s.mu.
func (s *session) passedBy(m *core.Message) bool {
	return m.Publisher != "" && m.ID.Number <= s.upTo[stream{m.ID.Origin, m.Publisher}]
}

// lostNodeMayHaveSent reports whether a node that was lost may have sent the client a message of
// QoS 1 that its publisher repeats. A node sends such messages before they are replicated. If the
// client acknowledges one at once, no other node ever hears of it.
//
// For a shared group, the loss of any node counts: the member that has had the message may still
// get it from the one that takes it now.
func (s *session) lostNodeMayHaveSent(e *core.Entry) bool {
	state := s.b.cluster.state
	return state.WasInherited(s.clientID) || (e.Share != "" && state.HasLosses())
}

// hadBefore reports whether an adopted session has already had a message, either from the lost
// node or from the node that sent it there. The caller holds s.mu.
func (s *session) hadBefore(r *routing, e *core.Entry) bool {
	_, had := s.had[e.Msg.ID]
	if r.inherited == 0 {
		return had && e.Share == ""
	}
	return had || s.passedBy(e.Msg) || s.core.Has(e.Msg.ID, e.Share)
}
