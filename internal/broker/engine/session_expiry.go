package engine

import (
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Expired messages must not take the room of others [MQTT-3.3.2-5]. Those in memory are removed
// when their queue is full. Those in the store need a sweep, for which a publisher cannot wait. So
// a full queue that may have some takes further messages, up to twice its limits. After the sweep
// it drops the newest of these again, as far as there was no room for them.

// excessEntry is an entry that was queued beyond the limits.
type excessEntry struct {
	seq  uint64
	cost int
}

// offerBeyond queues an entry beyond the limits. The message of a group stays in any case, because
// another member might have had room for it. The caller holds s.mu.
func (s *Session) offerBeyond(e *core.Entry, now int64) pace.Pressure {
	pressure, allowed := s.queue.OfferBeyond(e, now)
	if !allowed && e.Share == "" {
		st := s.sweepState()
		st.excess = append(st.excess, excessEntry{s.queue.Last(), e.Msg.Cost()})
	}
	return pressure
}

// sweepExpired removes the expired messages of a queue, and then calls done. The caller holds s.mu.
func (s *Session) sweepExpired(done func()) {
	if s.phase != PhaseOwned && s.phase != PhaseTransferring || s.isAboutToMove() ||
		s.runningSweep(sweepExpired) != nil || s.isStream() {
		done()
		return
	}
	now := s.b.Nano()
	first := int64(0)
	last := s.queue.Last()
	s.queue.RemoveExpired(now)
	st := s.sweepState()
	st.pagedExpiry = 0
	stays := func(expires int64) bool {
		if expires != 0 && expires <= now {
			return false
		}
		first = core.Earlier(first, expires)
		return true
	}
	s.startSweep(&sweep{
		kind: sweepExpired, reason: metrics.DropExpired,
		skip: func(m *pageSummary) bool { return stays(m.firstExpiry) },
		decide: func(e *core.Entry) fate {
			if stays(e.ExpiresUnsent()) {
				return fateKeep
			}
			return fateDrop
		},
		done: func(err error) {
			if err == nil {
				s.queue.SetFirstExpiry(core.Earlier(first, st.pagedExpiry))
				s.b.journal.PagedChanged(s)
				s.b.pager.watch(s)
				s.dropExcess(last)
			}
			done()
		},
	})
}

// dropExcess drops the newest entries that the queue has taken beyond its limits, until it is
// within them. Those after the entry last wait for the next sweep, if one is due. The caller holds
// s.mu.
func (s *Session) dropExcess(last uint64) {
	if s.paging == nil || s.paging.sweeps == nil {
		return
	}
	st := s.paging.sweeps
	size := core.Size{Len: s.queue.Len(), Bytes: s.queue.Bytes()}
	if !s.queue.MayHaveExpired(s.b.Nano()) {
		last = math.MaxUint64
	}
	var later []excessEntry
	var dropped []uint64
	for _, e := range slices.Backward(st.excess) {
		if !s.queue.Exceeds(size) {
			break
		}
		size.Len, size.Bytes = size.Len-1, size.Bytes-e.cost
		if e.seq > last {
			later = append(later, e)
		} else {
			dropped = append(dropped, e.seq)
		}
	}
	slices.Reverse(later)
	slices.Reverse(dropped)
	st.excess = later
	if len(dropped) == 0 {
		return
	}
	isExcess := func(e *core.Entry) bool {
		_, found := slices.BinarySearch(dropped, e.Seq)
		return found && e.State == core.Queued && !e.PossiblyDelivered
	}
	w := &sweep{kind: sweepExcess, reason: metrics.DropQueueFull, next: dropped[0]}
	w.decide = dropIf(isExcess)
	inMemory := s.queue.Reserve(isExcess)
	s.carryOut(w, inMemory, slices.Repeat([]fate{fateDrop}, len(inMemory)))
	s.startSweep(w)
}

// dropIf returns a sweep.decide that drops the chosen entries.
func dropIf(chosen func(*core.Entry) bool) func(*core.Entry) fate {
	return func(e *core.Entry) fate {
		if chosen(e) {
			return fateDrop
		}
		return fateKeep
	}
}

// watch records the size of the paged messages of a session, and when they expire. The caller holds
// s.mu.
func (p *pager) watch(s *Session) {
	s.countPaged()
	var first int64
	if paged := s.queue.Paged(); paged != nil && s.phase.lives() && !s.isStream() {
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
	if s.phase == PhaseOwned && !s.isAboutToMove() {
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
