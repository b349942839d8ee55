package engine

import (
	"time"

	core "github.com/shoalmq/shoal/internal/session"
)

// The members of a group get its messages in turn. One that hangs, or is much slower than the
// others, would collect its share while they are idle. So a member with a backlog is watched. If it
// stays behind, it has stalled: all nodes pass over it as if it were disconnected, and the messages
// that it has not been sent are redelivered to the others. It takes part again as soon as its
// window has room.

const (
	stallInterval = 250 * time.Millisecond
	// stallChecks is the number of consecutive checks at which a member must be behind.
	stallChecks = 4
	// stallRate is the number of acknowledgements per second from which on a member never stalls.
	// Each change takes an entry of the replicated log, which a busy group must not need. A slower
	// member that does acknowledge may keep a backlog of that size, since a redelivery changes the
	// order of messages.
	stallRate = 20
	// The number of messages that one check redelivers doubles from the first to the last of these
	// values. If the other members are slow as well, they stall before they have got many.
	firstRedelivery, maxRedelivery = 32, 8192
)

// stallWatch is the state of the checks for one session. It is guarded by the session's lock.
type stallWatch struct {
	conn   *Conn
	behind int // consecutive checks
	step   int // how many messages the next check may redeliver
}

// watchStall is called for a member of groups when it has been sent what it may get. The caller
// holds s.mu.
func (s *Session) watchStall(c *Conn, now int64) {
	if s.stalled.Load() && s.queue.HasRoom(now) {
		s.setStalled(false)
	}
	if s.queue.Blocked() && (s.stallWatch == nil || s.stallWatch.conn != c) {
		s.stallWatch = &stallWatch{conn: c, step: firstRedelivery}
		s.checkStallLater(s.stallWatch)
	}
}

func (s *Session) checkStallLater(w *stallWatch) {
	time.AfterFunc(stallInterval, func() {
		evicted := s.b.watchEviction()
		if reserved := s.checkStall(w); len(reserved) > 0 {
			s.redeliver(reserved, evicted)
			s.mu.Lock()
			s.pump(s.b.Nano()) // it may no longer be blocked
			s.mu.Unlock()
			w.conn.Flush()
		}
	})
}

// checkStall decides whether the member has stalled, and then reserves messages for the others. The
// checks end with the backlog or the connection.
func (s *Session) checkStall(w *stallWatch) (reserved []core.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, rate := s.queue.Backlog(s.b.Nano())
	if s.conn != w.conn || s.phase != PhaseOwned || waiting == 0 {
		if s.stallWatch == w {
			s.stallWatch = nil
		}
		return nil
	}
	s.checkStallLater(w)
	if w.behind++; rate >= stallRate || rate > 0 && waiting <= stallRate {
		w.behind = 0
	}
	if stalled := s.stalled.Load(); !stalled && w.behind >= stallChecks {
		s.setStalled(true)
	} else if stalled && rate >= stallRate {
		s.setStalled(false)
	}
	if s.stalled.Load() && s.mayRedeliver() {
		reserved = s.reserveUnsent(w.step)
	}
	w.step = min(max(2*len(reserved), firstRedelivery), maxRedelivery)
	return reserved
}

// reserveUnsent reserves up to n messages that were never sent, of groups that have a member which
// can take them. The caller holds s.mu.
func (s *Session) reserveUnsent(n int) []core.Entry {
	wanted := make(map[string]bool)
	for _, sub := range s.subs {
		if sub.shared && s.b.StrategyOf(sub.filter).Balances() && sub.qos > 0 &&
			s.b.othersOnline(sub.filter) {
			wanted[sub.filter] = true
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	return s.queue.Reserve(func(e *core.Entry) bool {
		if n == 0 || e.State != core.Queued || !wanted[e.Share] || !IsRedeliverable(e) ||
			s.b.isKnownOnlyLocally(e) {
			return false
		}
		n--
		return true
	})
}

// setStalled tells the session's groups, on all nodes, whether it has stalled. The caller holds
// s.mu.
func (s *Session) setStalled(stalled bool) {
	s.stalled.Store(stalled)
	for _, sub := range s.subs {
		if !sub.shared {
			continue
		}
		s.b.refreshMember(sub)
		if cl := s.b.cluster; cl != nil {
			cl.routes.Refresh(sub.filter)
		}
	}
}
