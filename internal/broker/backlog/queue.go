package backlog

import "math"

// By default, a stored queue is limited by its store. It may grow until it has a third of the room
// that is still free. One queue so takes a quarter of the room, and no number of queues takes all.

const (
	freeRoomShare = 3
	// LeastRoom lets short queues go on while the store is nearly full. A full store then refuses
	// their messages, which is better than a drop.
	LeastRoom = 64 << 10
	// unknownRoom is the size of a queue in a store that does not tell its room.
	unknownRoom = 1 << 30
)

// QueueRoom implements core.RoomTeller.
func (l *Limit) QueueRoom() int {
	if !l.store.Pages() {
		return 0
	}
	switch free, isKnown := l.freeRoom(); {
	case !isKnown:
		return min(unknownRoom, math.MaxInt/4)
	case free <= 0: // a full store refuses messages, so no queue has to drop one
		return math.MaxInt / 4
	default:
		room := l.room.Follow(free, l.allQueuedBytes)
		return int(min(max(LeastRoom, room/freeRoomShare), math.MaxInt/4))
	}
}

// allQueuedBytes returns about the size of the queues that are in the store of this node.
func (l *Limit) allQueuedBytes() int64 {
	backlog, _ := l.Bytes()
	return max(backlog, l.store.QueuedBytes())
}

// freeRoom returns by how many bytes the backlog may still grow. It takes no lock.
func (l *Limit) freeRoom() (bytes int64, isKnown bool) {
	if l.store.IsReplicated() {
		if free := l.freeOnDisks.Load(); free != nil {
			return *free, true
		}
		return math.MaxInt64, true // no queue is cut short before the first look at the disk
	}
	if w := l.store.Writer(); w != nil {
		bytes, isKnown = w.Free()
	}
	if limit := l.most; limit > 0 {
		if left := limit - l.paged.Load(); !isKnown || left < bytes {
			return left, true
		}
	}
	return bytes, isKnown
}

// SetDiskRoom tells a node with a disk how many bytes are free on the smallest disk that it knows.
func (l *Limit) SetDiskRoom(free int64) {
	if limit := l.most; limit > 0 {
		bytes, _ := l.Bytes()
		free = min(free, limit-bytes)
	}
	l.freeOnDisks.Store(&free)
}
