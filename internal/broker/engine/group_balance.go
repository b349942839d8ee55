package engine

import (
	"time"

	core "github.com/shoalmq/shoal/internal/state/session"
)

// The members of a group get its messages in turn. One that hangs would collect its share while the
// others are idle. So a member with a backlog is watched. If it acknowledges nothing, it has
// stalled: all nodes pass over it as if it were disconnected, and the messages that it has not been
// sent are redelivered to the others. It takes part again as soon as its window has room. A member
// that is only slow keeps its share, because a redelivery changes the order of messages.
//
// A member of a sticky group may return as a standby before its backlog was redelivered. The same
// checks then give the rest of that backlog to the active member.

const (
	stallInterval = 250 * time.Millisecond
	// stallChecks is the number of consecutive checks that must find no new acknowledgement.
	stallChecks = 8
	// recoveredRate is the number of acknowledgements per second with which a member takes part
	// again although it has a backlog.
	recoveredRate = 20
	// The number of messages that one check redelivers doubles from the first to the last of these
	// values. If the other members hang as well, they stall before they have got all.
	firstRedelivery, maxRedelivery = 64, 8192
)

// stallWatch is the state of the checks for one session. It is guarded by the session's lock.
type stallWatch struct {
	conn   *Conn
	total  uint32 // of the acknowledgements at the last check
	silent int    // consecutive checks at which total was the same
	step   int    // how many messages the next check may redeliver
	// last is the last entry when redelivers was set. A standby keeps later entries, since the
	// active member could not take them.
	last uint64
	// redelivers is set if the last check has found a member that may get the backlog.
	redelivers bool
}

// watchStall is called for a member of groups when it has been sent what it may get. The caller
// holds s.mu.
func (s *Session) watchStall(c *Conn, now int64) {
	if s.stalled.Load() && s.queue.HasRoom(now) {
		s.setStalled(false)
	}
	if w := s.readExtras().stallWatch; s.queue.Blocked() && (w == nil || w.conn != c) {
		w = &stallWatch{conn: c, step: firstRedelivery}
		w.total, _ = s.queue.Acknowledgements(now)
		s.ensureExtras().stallWatch = w
		s.checkStallLater(w)
	}
}

func (s *Session) checkStallLater(w *stallWatch) {
	time.AfterFunc(stallInterval, func() {
		evicted := s.b.watchEviction()
		if reserved := s.checkStall(w); len(reserved) > 0 {
			s.redeliver(reserved, evicted)
			s.mu.Lock()
			s.sendQueued(s.b.Nano()) // it may no longer be blocked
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
	if s.conn != w.conn || s.phase != PhaseOwned || !s.queue.Blocked() {
		if s.readExtras().stallWatch == w {
			s.extras.stallWatch = nil
			s.releaseExtras()
		}
		return nil
	}
	s.checkStallLater(w)
	if store := s.b.journalOf(s.clientID).KVWriter(); store != nil && store.Lags(stallInterval) {
		// The member may be waiting for the store, and every redelivery would add to its work.
		return nil
	}
	total, rate := s.queue.Acknowledgements(s.b.Nano())
	w.silent++
	if total != w.total {
		w.silent = 0
		w.total = total
	}
	if stalled := s.stalled.Load(); !stalled && w.silent >= stallChecks {
		s.setStalled(true)
	} else if stalled && rate >= recoveredRate && w.silent == 0 {
		s.setStalled(false)
	}
	reserved = s.reserveUnsent(w)
	w.step = min(max(2*len(reserved), firstRedelivery), maxRedelivery)
	return reserved
}

// reserveUnsent reserves up to w.step messages that were never sent, of groups that have a member
// which gets them instead. The caller holds s.mu.
func (s *Session) reserveUnsent(w *stallWatch) []core.Entry {
	if !w.redelivers {
		w.last = s.queue.Last()
	}
	through := make(map[string]uint64) // the last entry to redeliver, by group
	for sub := range s.subs.All() {
		switch {
		case !sub.shared || sub.qos == 0:
		case s.stalled.Load() && s.b.StrategyOf(sub.filter).Balances() &&
			s.b.othersOnline(sub.filter):
			through[sub.filter] = s.queue.Last()
		case s.b.IsStandby(sub.filter, s.clientID):
			through[sub.filter] = w.last
		}
	}
	w.redelivers = len(through) > 0 && s.mayRedeliver()
	if !w.redelivers {
		return nil
	}
	n := w.step
	return s.queue.Reserve(func(e *core.Entry) bool {
		if n == 0 || e.State != core.Queued || e.Seq > through[e.Share] || !IsRedeliverable(e) ||
			s.b.isKnownOnlyLocally(e) {
			return false
		}
		n--
		return true
	})
}

// setStalled records whether the session has stalled. The caller holds s.mu.
func (s *Session) setStalled(stalled bool) {
	s.stalled.Store(stalled)
	s.refreshGroups()
}
