package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A full queue whose stored messages may have expired takes more for a while; see sweeps/expiry.go.

// offerBeyond queues an entry beyond the limits. The message of a group stays in any case, because
// another member might have had space for it.
func (q *storedQueue) offerBeyond(e *core.Entry, now int64) pace.Pressure {
	pressure, allowed := q.OfferBeyond(e, now)
	if !allowed && e.Share == "" && !q.DropsOldest() {
		q.sweepState().AddExcess(q.Last(), e.Msg.Cost())
	}
	return pressure
}

// sweepExpired removes the expired messages of a queue, and then calls done.
func (q *storedQueue) sweepExpired(done func()) {
	if m := q.mode(); !m.isComplete || m.isAboutToMove || m.keepsExpired ||
		q.sweepSet().Running(sweeps.Expired) != nil {
		done()
		return
	}
	now := q.broker().Nano()
	last := q.Last()
	q.RemoveExpired(now)
	st := q.sweepState()
	q.startSweep(st.OfExpired(&q.Session, now, func(err error) {
		if err == nil {
			q.owner().pagedChanged()
			if w := st.OfExcess(&q.Session, last, q.broker().Nano()); w != nil {
				q.sweepAll(w)
			}
			if q.DropsOldest() {
				q.owner().mark(dueTrim)
			}
		}
		done()
	}))
}

// watchPaged counts the paged entries in the backlog, and notes when they expire. It is the step
// dueWatch.
func (q *storedQueue) watchPaged() {
	if q.paging == nil && q.Paged() == nil {
		return
	}
	b, p, mode := q.broker(), q.pagingState(), q.mode()
	var paged core.Paged
	if q.Paged() != nil && mode.lives {
		paged = *q.Paged()
	}
	b.backlog.AddPaged(paged.Bytes-p.counted, paged.Listed-p.countedListed)
	p.counted, p.countedListed = paged.Bytes, paged.Listed
	if mode.keepsExpired || paged.FirstExpiry == p.watched {
		return
	}
	b.pager.expiring.Remove(p.watched, q.owner().ClientID())
	p.watched = paged.FirstExpiry
	if p.watched != 0 {
		b.pager.expiring.Add(p.watched, q.owner().ClientID())
		syncx.Notify(b.pager.earlier)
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
				s.queue.sweepExpired(func() { done <- struct{}{} })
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

// expireInMemory removes the expired messages in the memory of all queues, for as long as any
// message there can expire. It runs only if TotalLimits.QueuedBytes is set, under which they would
// take the space of other sessions.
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
