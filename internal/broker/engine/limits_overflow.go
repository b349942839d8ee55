package engine

import (
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/quota"
)

// By default, a stored queue is limited by its store. It may grow until it has a third of the room
// that is still free. One queue so takes a quarter of the room, and no number of queues takes all.

const (
	freeRoomShare = 3
	// leastRoom lets short queues go on while the store is nearly full. A full store then refuses
	// their messages, which is better than a drop.
	leastRoom = 64 << 10
	// unknownRoom is the size of a queue in a store that does not tell its room.
	unknownRoom = 1 << 30
	// maxLongQueues limits the queues that the status names.
	maxLongQueues = 10
)

// QueueRoom implements core.RoomTeller.
func (b *Broker) QueueRoom() int {
	if !b.PagesQueues() {
		return 0
	}
	switch free, isKnown := b.freeRoom(); {
	case !isKnown:
		return min(unknownRoom, math.MaxInt/4)
	case free <= 0: // a full store refuses messages, so no queue has to drop one
		return math.MaxInt / 4
	default:
		room := b.backlog.room.Follow(free, b.allQueuedBytes)
		return int(min(max(leastRoom, room/freeRoomShare), math.MaxInt/4))
	}
}

// allQueuedBytes returns about the size of the queues that are in the store of this node.
func (b *Broker) allQueuedBytes() int64 {
	backlog, _ := b.BacklogBytes()
	return max(backlog, b.totals.UsedByAll(quota.QueuedBytes))
}

// freeRoom returns by how many bytes the backlog may still grow. It takes no lock.
func (b *Broker) freeRoom() (bytes int64, isKnown bool) {
	if b.hasWholeBacklog() {
		if free := b.backlog.freeOnDisks.Load(); free != nil {
			return *free, true
		}
		return math.MaxInt64, true // no queue is cut short before the first look at the disk
	}
	if w := b.journal.KVWriter(); w != nil {
		bytes, isKnown = w.Free()
	}
	if limit := b.cfg.BacklogLimit; limit > 0 {
		if left := limit - b.backlog.paged.Load(); !isKnown || left < bytes {
			return left, true
		}
	}
	return bytes, isKnown
}

// SetDiskRoom tells a node with a disk how many bytes are free on the smallest disk that it knows.
func (b *Broker) SetDiskRoom(free int64) {
	if limit := b.cfg.BacklogLimit; limit > 0 {
		bytes, _ := b.BacklogBytes()
		free = min(free, limit-bytes)
	}
	b.backlog.freeOnDisks.Store(&free)
}

// longQueues has the ClientIDs of some stored queues that have grown long; see isLong.
type longQueues struct {
	mu  sync.Mutex // taken after Session.mu
	ids map[string]struct{}
}

// isLong reports whether a client's queue is limited by its store, and has half of its limit, or
// more than a queue in memory may have. The caller holds s.mu.
func (s *Session) isLong() bool {
	return s.own == nil && s.limits.overflow != (overflow{}) && s.queue.Bytes() > leastRoom/2 &&
		(s.queue.Overfull() || s.conn == nil && s.queue.Bytes() > s.queueLimit().Bytes/2)
}

// noteIfLong lets the status name a client's queue long before that is full. The caller holds s.mu.
func (s *Session) noteIfLong() {
	if !s.isLong() {
		return
	}
	long := &s.b.backlog.long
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
	long := &b.backlog.long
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
