package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A session is live, or it hibernates ("sleeps" in identifiers). The session of an offline client
// starts to hibernate when its whole queue is stored, and nothing is in progress for it. It is then
// only a record (session_record.go), and Sessions.Wake makes a new Session of that. Waking needs no
// I/O, and cannot fail.
//
// The Session that was left behind is in PhaseAsleep. Like one that has ended, it can be read but
// does not change. So whoever must change a session claims its ClientID, or uses VisitLive.
//
// When a session first hibernates, its subscriptions move from Broker.index to Sessions.absent,
// which needs no pointers. They move back only for its client. So a message that wakes a session
// changes neither index.

// VisitLive calls fn with the lock of the session held. If s is hibernating, it wakes the session,
// and calls fn with the new Session, unless that has ended meanwhile. s may be nil.
func (s *Session) VisitLive(fn func(live *Session)) {
	s = s.lockLive()
	if s != nil {
		defer s.unlock()
		fn(s)
	}
}

// lockLive returns the Session for VisitLive with its lock held, or nil.
func (s *Session) lockLive() *Session {
	for s != nil {
		s.lock()
		if s.phase != PhaseAsleep {
			break
		}
		s.unlock()
		s = s.b.sessions.Wake(s.clientID)
	}
	return s
}

// wakeRecord makes a record live. It returns nil if another goroutine has been faster.
func (r *Sessions) wakeRecord(id, record string) *Session {
	s, tenant := r.b.readRecord(id, record)
	s.lock()
	defer s.unlock()
	r.mu.Lock()
	if now, _ := r.records.Get(id); now != record || r.live[id] != nil {
		r.mu.Unlock()
		return nil
	}
	r.live[s.clientID] = s
	r.references[id].giveTo(s)
	delete(r.references, id)
	r.mu.Unlock()

	s.charge.Wake(&r.b.totals.Accounts, tenant)
	s.phase = PhaseOwned
	if s.place.Unread() != nil {
		s.place.beginReading()
	}
	if s.place.IsOutdated() {
		s.disown(PhaseEvicted)
	}
	s.mark(dueHibernate)
	return s
}

// sleepLater has sleep called soon, and again until the session hibernates or its client is back.
// It is the step dueHibernate.
func (s *Session) sleepLater() {
	if !s.sleepDue && s.mayHibernate() {
		s.sleepDue = true
		s.b.sessions.toSleep.Add(s.clientID)
	}
}

// mayHibernate reports whether the session is that of an offline client, and outlives its
// connections. The caller holds s.mu.
func (s *Session) mayHibernate() bool {
	return s.conn == nil && s.expiry > 0 && s.system == nil && s.b.cfg.Sleep != SleepNever
}

// sleep lets the session hibernate. It returns false if that should be tried again later.
func (s *Session) sleep() (done bool) {
	r := &s.b.sessions
	s.lock()
	defer s.unlock()
	if !s.mayHibernate() || !s.phase.Lives() {
		s.sleepDue = false
		return true
	}
	queue, ok := s.queue.Idle()
	if !ok || !s.isIdle() {
		return false
	}
	q := &s.b.broadcasts
	q.mu.RLock()
	defer q.mu.RUnlock()
	r.mu.Lock()
	if r.claims[s.clientID] != nil || r.live[s.clientID] != s {
		r.mu.Unlock()
		return false
	}
	moves := !s.inAbsent.Load()
	if moves {
		s.lastBroadcast = q.last.Load()
		s.moveSubscriptions()
		s.storePosition()
	}
	if moves && !s.hasPosition && s.b.cluster != nil {
		q.unpositioned.Add(1)
	}
	r.putRecord(s, &queue)
	r.mu.Unlock()
	if moves {
		s.countFilters(-1)
	}
	return s.enter(PhaseAsleep)
}

// isIdle reports whether a record can describe the session, apart from its entries. No goroutine
// has work in progress for it then. The caller holds s.mu.
func (s *Session) isIdle() bool {
	return s.phase == PhaseOwned && s.shares == 0 && s.readExtras().oldConn == nil &&
		s.replays == nil && s.changes == nil && !s.storing && !s.checkDue && s.queue.isIdle() &&
		s.place.isIdle() && (s.will == nil || s.will.isOver.Load()) && !s.isProtected() &&
		!s.isAboutToMove() && !s.expectsRetained()
}

// expectsRetained reports whether a message that the client has got as a retained one may still
// arrive as an ordinary one; see retain.Dedup. The caller holds s.mu.
func (s *Session) expectsRetained() bool {
	for sub := range s.subs.All() {
		if sub.retainedDedup.Load() != nil {
			return true
		}
	}
	return false
}

// Activate moves the subscriptions of a session back to Broker.index, so that it gets each message
// when that is routed. The caller has claimed the ClientID, and holds no lock. s may be nil.
func (s *Session) Activate() {
	if s == nil || !s.inAbsent.Load() {
		return
	}
	s.lock()
	defer s.unlock()
	if !s.inAbsent.Load() || s.phase == PhaseAsleep {
		return
	}
	s.countFilters(1) // first, so that the routes stay
	s.takeMissed()
	s.b.broadcasts.mu.RLock()
	defer s.b.broadcasts.mu.RUnlock()
	if s.lags() && s.phase.Lives() {
		s.takeFromList()
	}
	s.b.sessions.mu.Lock()
	s.moveSubscriptions()
	s.b.sessions.mu.Unlock()
	s.storePosition()
}

// moveSubscriptions moves the subscriptions to the other index. The caller holds s.mu, and
// Sessions.mu if the session lives.
func (s *Session) moveSubscriptions() {
	r := &s.b.sessions
	toAbsent := !s.inAbsent.Load()
	for sub := range s.subs.All() {
		switch {
		case sub.shared:
		case toAbsent:
			r.addAbsent(sub)
			s.b.index.Remove(sub.filter, sub)
		default:
			s.b.index.AddOwned(sub.filter, sub)
			r.absent.Remove(sub.filter, s.clientID)
		}
	}
	s.inAbsent.Store(toAbsent)
}

// removeFromAbsent takes the subscriptions of an ending session out of Sessions.absent, before the
// client's next session can add the same ones. The caller holds s.mu.
func (s *Session) removeFromAbsent() {
	if s.inAbsent.Load() {
		s.countFilters(1)
		s.moveSubscriptions()
	}
}

func (r *Sessions) addAbsent(sub *Subscription) {
	r.absent.Add(sub.filter, sub.s.clientID, string(rune(sub.qos)))
}

// countFilters adds n to the counts of the filters in Broker.index, for subscriptions that move.
// The caller holds s.mu.
func (s *Session) countFilters(n int) {
	for sub := range s.subs.All() {
		if sub.shared {
			continue
		}
		s.b.filters.Add(sub.filter, n)
		if cl := s.b.cluster; cl != nil {
			cl.routes.Move(sub.filter, n)
		}
	}
}

// sleepDelay spares a session that gets message after message a record for each.
const sleepDelay = time.Second

// letSessionsSleep follows the calls of sleepLater, until the broker stops. It asks the sessions
// that cannot hibernate less and less often.
func (b *Broker) letSessionsSleep() {
	delay := sleepDelay
	if b.sleepsAtOnce() {
		delay = time.Microsecond
	}
	var waiting []string
	for retry := delay; ; retry = min(2*retry, 24*time.Hour) {
		var again <-chan time.Time
		if len(waiting) > 0 {
			again = time.After(retry)
		}
		select {
		case <-b.sessions.toSleep.Added():
			retry = delay
		case <-again:
		case <-b.life.Done():
			return
		}
		waiting = append(waiting, b.sessions.toSleep.Take()...)
		if !syncx.Sleep(b.life, delay) {
			return
		}
		waiting = slices.Clone(slices.DeleteFunc(waiting, func(id string) bool {
			s := b.sessions.liveSession(id)
			return s == nil || s.sleep()
		}))
	}
}

// Sleep says when the sessions of offline clients hibernate. Only tests choose the extremes.
type Sleep byte

// The values of Sleep.
const (
	SleepWhenIdle Sleep = iota
	SleepAtOnce         // every message for an absent client is a broadcast then
	SleepNever
)

func (b *Broker) sleepsAtOnce() bool { return b.cfg.Sleep == SleepAtOnce }
