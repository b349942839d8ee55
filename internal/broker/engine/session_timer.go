package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
)

// startExpiry ends the session after d, unless the client connects before. The caller holds s.mu.
func (s *Session) startExpiry(d time.Duration) {
	s.stopExpiry()
	if s.expiry == NeverExpires {
		return
	}
	var t *time.Timer
	t = time.AfterFunc(d, func() {
		s.b.expiries.Do(concurrentExpiries, func() {
			if s.expire(&t) {
				s.b.awaitEndKnown(s.clientID)
			}
		})
	})
	s.timer = t
}

// concurrentExpiries is the number of sessions that expire at a time. After an outage, a whole
// fleet may be due at once. Each end needs a goroutine and changes in the store, and a CONNECT or a
// SUBSCRIBE must not stand behind all of them.
const concurrentExpiries = 512

// expire ends the session if timer is still its timer, and reports whether it has. timer is guarded
// by s.mu.
func (s *Session) expire(timer **time.Timer) bool {
	s.lock()
	if s.timer != *timer || s.conn != nil || s.cleared != nil || s.b.life.Err() != nil {
		s.mu.Unlock()
		return false
	}
	// the clock was not yet known to be right when the timer was set
	if left := s.remainingExpiry(); left > 0 {
		s.startExpiry(left)
		s.mu.Unlock()
		return false
	}
	if s.phase == PhaseTransferring {
		// If the move to the other node fails, the next CONNECT still finds the session here.
		if !s.isMoving() {
			s.enter(PhaseOwned)
		}
		s.startExpiry(membership.MoveTimeout)
		s.mu.Unlock()
		return false
	}
	w := s.will
	cleanUp := s.markEnded()
	s.mu.Unlock()
	s.b.counters.Expired.Add(1)
	if w != nil {
		w.ConnectionEnded(true)
	}
	cleanUp()
	return true
}

// awaitEndKnown waits until the cluster has the end of a session. It only sets the pace of
// expiries, so errors do not matter.
func (b *Broker) awaitEndKnown(clientID string) {
	if b.cluster != nil {
		_ = b.FlushSession(b.life, clientID)
		_ = b.cluster.routes.AwaitAllPropagated(b.life)
	}
}

// remainingExpiry returns how much remains of the Session Expiry Interval. The caller holds s.mu.
func (s *Session) remainingExpiry() time.Duration {
	if !s.b.clockReliable() {
		return retain.ClockRetryInterval
	}
	// The clock of the node that set disconnectedAt may be slightly ahead.
	return time.Duration(s.expiry)*time.Second - max(0, s.b.Now().Sub(s.disconnectedAt))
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
	if s.conn == nil && s.timer != nil {
		s.startExpiry(max(membership.MoveTimeout, s.remainingExpiry()))
	}
}

func (s *Session) stopExpiry() {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
}
