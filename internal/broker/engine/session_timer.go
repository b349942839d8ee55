package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// startExpiry ends the session after d, unless the client connects before. The caller holds s.mu.
func (s *Session) startExpiry(d time.Duration) {
	s.stopExpiry()
	s.mark(dueHibernate)
	if s.expiry != NeverExpires {
		s.expiresAt = s.b.sessions.timeAfter(d)
		s.b.sessions.addTimer(s.expiresAt, s.clientID)
	}
}

func (s *Session) stopExpiry() {
	if s.expiresAt != 0 {
		s.b.sessions.timers.Remove(s.expiresAt, s.clientID)
		s.expiresAt = 0
	}
}

// timeAfter returns a time for addTimer. It is never 0.
func (r *Sessions) timeAfter(d time.Duration) int64 { return max(1, int64(time.Since(r.began)+d)) }

// addTimer has onTimer called for a client's session, whether that is hibernating then or
// not.
func (r *Sessions) addTimer(at int64, id string) {
	r.timers.Add(at, id)
	syncx.Notify(r.timerAdded)
}

// concurrentExpiries is the number of sessions that expire at a time. After an outage, a whole
// fleet may be due at once. Each end needs a goroutine and changes in the store, and a CONNECT or a
// SUBSCRIBE must not stand behind all of them.
const concurrentExpiries = 512

// runTimers follows the calls of addTimer, until the broker stops.
func (b *Broker) runTimers() {
	r := &b.sessions
	slots := make(chan struct{}, concurrentExpiries)
	for {
		for at, id := range r.timers.Due(r.timeAfter(0)) {
			select {
			case slots <- struct{}{}:
			case <-b.life.Done():
				return
			}
			r.timers.Remove(at, id)
			b.wg.Go(func() {
				r.Wake(id).onTimer(at)
				<-slots
			})
		}
		select {
		case <-time.After(time.Duration(r.timers.Next() - r.timeAfter(0))):
		case <-r.timerAdded:
		case <-b.life.Done():
			return
		}
	}
}

// onTimer does what is due for a session, which may be nil. It returns when the cluster knows of
// that. The waits only set the pace, so their errors do not matter.
func (s *Session) onTimer(at int64) {
	if s == nil {
		return
	}
	b := s.b
	if s.expire(at) && b.cluster != nil {
		_ = b.FlushSession(b.life, s.clientID)
		_ = b.cluster.routes.AwaitAllPropagated(b.life)
	}
	_ = s.place.AwaitRead(b.life)
}

// expire ends the session if it was to expire at a time, and reports whether it has.
func (s *Session) expire(at int64) bool {
	s = s.lockLive()
	if s == nil {
		return false
	}
	if left := s.place.forgetSeen(s.b.Nano()); left > 0 {
		s.b.sessions.addTimer(s.b.sessions.timeAfter(left), s.clientID)
	}
	// A session that is being restored gets its timer afterwards.
	if s.expiresAt != at || s.conn != nil || s.cleared != nil || s.phase == PhaseRestoring ||
		s.b.life.Err() != nil {
		s.unlock()
		return false
	}
	// the clock was not yet known to be right when the timer was set
	if left := s.remainingExpiry(); left > 0 {
		s.startExpiry(left)
		s.unlock()
		return false
	}
	if s.phase == PhaseTransferring {
		// If the move to the other node fails, the next CONNECT still finds the session here.
		if !s.isMoving() {
			s.enter(PhaseOwned)
		}
		s.startExpiry(membership.MoveTimeout)
		s.unlock()
		return false
	}
	w := s.will
	cleanUp := s.markEnded()
	s.unlock()
	if !naming.IsReserved(s.clientID) {
		s.b.counters.Expired.Add(1)
	}
	if w != nil {
		w.ConnectionEnded(true)
	}
	cleanUp()
	return true
}

// remainingExpiry returns how much remains of the Session Expiry Interval. The caller holds s.mu.
func (s *Session) remainingExpiry() time.Duration {
	if !s.b.clockReliable() {
		return retain.ClockRetryInterval
	}
	// The clock of the node that set disconnectedAt may be slightly ahead.
	return time.Duration(s.expiry)*time.Second - max(0, time.Duration(s.b.Nano()-s.disconnectedAt))
}

// awaitConnect keeps the session until a connection that is being set up is attached. That may take
// longer than the Session Expiry Interval, for example because another node does not answer. If the
// CONNECT fails, the session expires. The caller holds s.mu.
func (s *Session) awaitConnect() {
	s.startExpiry(max(membership.MoveTimeout, time.Duration(s.expiry)*time.Second))
}

// deferExpiry keeps the session while its client is connecting, here or to another node. The
// caller holds s.mu.
func (s *Session) deferExpiry() {
	if s.conn == nil && s.expiresAt != 0 {
		s.startExpiry(max(membership.MoveTimeout, s.remainingExpiry()))
	}
}
