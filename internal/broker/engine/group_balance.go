package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/sharing"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// The members of a group get its messages in turn. One that hangs would collect its share while the
// others are idle. So a member with a backlog is watched. If it acknowledges nothing, it has
// stalled: all nodes pass over it as if it were disconnected, and the messages that it has not been
// sent are redelivered to the others. It takes part again as soon as its window has space. A member
// that is only slow keeps its share, because a redelivery changes the order of messages.
//
// A member of a sticky group may return as a standby before its backlog was redelivered. The same
// checks then give the rest of that backlog to the active member.

// stallWatch has the checks for one connection. It is guarded by the session's lock.
type stallWatch struct {
	sharing.StallWatch
	conn *Conn
}

// watchStall is called for a member of groups when it has been sent what it may get. The caller
// holds s.mu.
func (s *Session) watchStall(c *Conn, now int64) {
	if s.stalled.Load() && s.queue.HasRoom(now) {
		s.setStalled(false)
	}
	if w := s.readExtras().stallWatch; s.queue.Blocked() && (w == nil || w.conn != c) {
		total, _ := s.queue.Acknowledgements(now)
		w = &stallWatch{sharing.NewStallWatch(total), c}
		s.ensureExtras().stallWatch = w
		s.checkStallLater(w)
	}
}

func (s *Session) checkStallLater(w *stallWatch) {
	time.AfterFunc(sharing.StallInterval, func() {
		evicted := s.b.watchEviction()
		if reserved := s.checkStall(w); len(reserved) > 0 {
			s.redeliver(reserved, evicted)
			s.Visit(func() { s.mark(dueSend) }) // it may no longer be blocked
		}
	})
}

// checkStall decides whether the member has stalled, and then reserves messages for the others. The
// checks end with the backlog or the connection.
func (s *Session) checkStall(w *stallWatch) (reserved []core.Entry) {
	s.lock()
	defer s.unlock()
	if s.conn != w.conn || s.phase != PhaseOwned || !s.queue.Blocked() {
		if s.readExtras().stallWatch == w {
			s.extras.stallWatch = nil
			s.releaseExtras()
		}
		return nil
	}
	s.checkStallLater(w)
	if store := s.b.journalOf(s.clientID).KVWriter(); store != nil &&
		store.Lags(sharing.StallInterval) {
		// The member may be waiting for the store, and every redelivery would add to its work.
		return nil
	}
	total, rate := s.queue.Acknowledgements(s.b.Nano())
	if was := s.stalled.Load(); w.Check(was, total, rate) != was {
		s.setStalled(!was)
	}
	return s.reserveBacklog(&w.StallWatch)
}

// reserveBacklog reserves the next messages that other members get instead of this one. The caller
// holds s.mu.
func (s *Session) reserveBacklog(w *sharing.StallWatch) []core.Entry {
	return w.Reserve(&s.queue.Session, s.groupsToRelieve(), func(e *core.Entry) bool {
		return e.IsRedeliverable() && !s.b.isKnownOnlyLocally(e)
	})
}

// groupsToRelieve returns the groups in which another member gets the backlog of this one. The
// caller holds s.mu.
func (s *Session) groupsToRelieve() map[string]sharing.Handover {
	groups := make(map[string]sharing.Handover)
	for sub := range s.subs.Shared() {
		switch {
		case sub.qos == 0:
		case s.stalled.Load() && s.b.StrategyOf(sub.filter).Balances() &&
			s.b.othersOnline(sub.filter):
			groups[sub.filter] = sharing.HandOverAll
		case s.b.IsStandby(sub.filter, s.clientID):
			groups[sub.filter] = sharing.HandOverEarlier
		}
	}
	if len(groups) == 0 || !s.mayRedeliver() {
		return nil
	}
	return groups
}

// setStalled records whether the session has stalled. The caller holds s.mu.
func (s *Session) setStalled(stalled bool) {
	s.stalled.Store(stalled)
	s.refreshGroups()
}
