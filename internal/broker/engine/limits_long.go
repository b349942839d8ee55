package engine

import (
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/broker/backlog"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/phase"
)

// maxLongQueues limits the queues that the status names.
const maxLongQueues = 10

// longQueues has the ClientIDs of some stored queues that have grown long; see isLong.
type longQueues struct {
	mu  sync.Mutex // taken after Session.mu
	ids map[string]struct{}
}

// isLong reports whether a client's queue is limited by its store, and has half of its limit, or
// more than a queue in memory may have. The caller holds s.mu.
func (s *Session) isLong() bool {
	mayOverflow := s.limits.Queue().Overflow != limits.Overflow{}
	return s.own == nil && mayOverflow && s.queue.Bytes() > backlog.LeastRoom/2 &&
		(s.queue.Overfull() || s.conn == nil && s.queue.Bytes() > s.queueLimit().Bytes/2)
}

// noteIfLong lets the status name a client's queue long before that is full. The caller holds s.mu.
func (s *Session) noteIfLong() {
	if !s.isLong() {
		return
	}
	long := &s.b.longQueues
	long.mu.Lock()
	defer long.mu.Unlock()
	if long.ids == nil {
		long.ids = make(map[string]struct{})
	}
	if len(long.ids) < maxLongQueues {
		long.ids[s.clientID] = struct{}{}
	}
}

// describeLongQueues returns the queues that are still long, and forgets the others.
func (b *Broker) describeLongQueues() (list []health.Queue) {
	long := &b.longQueues
	long.mu.Lock()
	ids := slices.Sorted(maps.Keys(long.ids))
	long.mu.Unlock()
	for _, id := range ids {
		before := len(list)
		if s := b.sessions.Peek(id); s != nil {
			s.Visit(func() {
				if s.isLong() && (s.phase.Lives() || s.phase == phase.Asleep) {
					f := s.fill()
					list = append(list, health.Queue{ClientID: id, Size: f.Size, FullAt: f.Most})
				}
			})
		}
		if len(list) == before {
			long.mu.Lock()
			delete(long.ids, id)
			long.mu.Unlock()
		}
	}
	return list
}
