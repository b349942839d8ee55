package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A full queue whose stored messages may have expired takes more for a while; see sweeps/expiry.go.

// offerBeyond queues an entry beyond the limits. The message of a group stays in any case, because
// another member might have had room for it. The caller holds s.mu.
func (s *Session) offerBeyond(e *core.Entry, now int64) pace.Pressure {
	pressure, allowed := s.queue.OfferBeyond(e, now)
	if !allowed && e.Share == "" {
		s.sweepState().AddExcess(s.queue.Last(), e.Msg.Cost())
	}
	return pressure
}

// sweepExpired removes the expired messages of a queue, and then calls done. The caller holds s.mu.
func (s *Session) sweepExpired(done func()) {
	if s.phase != phase.Owned && s.phase != phase.Transferring || s.isAboutToMove() ||
		s.paging.sweepSet().Running(sweeps.Expired) != nil || s.isStream() {
		done()
		return
	}
	now := s.b.Nano()
	last := s.queue.Last()
	s.queue.RemoveExpired(now)
	st := s.sweepState()
	s.startSweep(st.OfExpired(&s.queue, now, func(err error) {
		if err == nil {
			s.b.journal.PagedChanged(s)
			s.b.pager.watch(s)
			if w := st.OfExcess(&s.queue, last, s.b.Nano()); w != nil {
				s.carryOut(w, w.ChooseInMemory(&s.queue))
				s.startSweep(w)
			}
		}
		done()
	}))
}

// watch records the size of the paged messages of a session, and when they expire. The caller holds
// s.mu.
func (p *pager) watch(s *Session) {
	s.countPaged()
	var first int64
	if paged := s.queue.Paged(); paged != nil && s.phase.Lives() && !s.isStream() {
		first = paged.FirstExpiry
	}
	if first == s.paging.watched {
		return
	}
	p.expiring.Remove(s.paging.watched, s.clientID)
	s.paging.watched = first
	if first != 0 {
		p.expiring.Add(first, s.clientID)
		syncx.Notify(p.earlier)
	}
}

// expiryPause returns the pause after a search for expired messages, which limits their share of
// the time.
func expiryPause(began time.Time) time.Duration {
	return min(max(time.Second, 4*time.Since(began)), 30*time.Second)
}

// removeExpired gives the space of expired messages in the store back, until the broker stops.
func (b *Broker) removeExpired() {
	for {
		began := time.Now()
		var list []string
		for _, id := range b.pager.expiring.Due(b.Nano()) {
			list = append(list, id)
		}
		b.sweepAllExpired(list)
		pause := expiryPause(began)
		if !syncx.Sleep(b.life, pause) {
			return
		}
		if len(list) > 0 {
			continue
		}
		select {
		case <-b.pager.earlier:
		case <-time.After(min(time.Duration(b.pager.expiring.Next()-b.Nano()), 24*time.Hour)):
		case <-b.life.Done():
			return
		}
	}
}

// sweepAllExpired sweeps a few sessions at a time. It does not wait long for one that is held up.
func (b *Broker) sweepAllExpired(ids []string) {
	const together, patience = 16, 5 * time.Second
	for some := range slices.Chunk(ids, together) {
		done := make(chan struct{}, len(some))
		waiting := 0
		for _, id := range some {
			b.sessions.Wake(id).VisitLive(func(s *Session) {
				waiting++
				s.sweepExpired(func() { done <- struct{}{} })
			})
		}
		for timeout := time.After(patience); waiting > 0; waiting-- {
			select {
			case <-done:
			case <-timeout:
				waiting = 0
			case <-b.life.Done():
				return
			}
		}
	}
}

// expireDue removes the expired messages in the memory of the queue, unless another node is to get
// it. The caller holds s.mu.
func (s *Session) expireDue() {
	if s.queue.CanExpire() && s.phase == phase.Owned && !s.isAboutToMove() {
		s.queue.ExpireDue(s.b.Nano())
	}
}

// expireInMemory removes the expired messages in the memory of all queues, for as long as any
// message there can expire. It runs only if TotalLimits.QueuedBytes is set, under which they would
// take the room of other sessions.
func (b *Broker) expireInMemory() {
	running := &b.totals.expiring
	if running.Load() || b.life.Err() != nil || !running.CompareAndSwap(false, true) {
		return
	}
	b.wg.Go(func() {
		for began := time.Now(); syncx.Sleep(b.life, expiryPause(began)); {
			running.Store(false)
			began = time.Now()
			more := false
			for _, s := range b.sessions.allLive() {
				s.Visit(func() {
					s.expireDue()
					more = more || s.queue.CanExpire()
				})
			}
			if !more || !running.CompareAndSwap(false, true) {
				return
			}
		}
	})
}
