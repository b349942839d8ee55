package limits

import "math"

// By default, a stored queue is limited by its store. It may grow until it has a third of the space
// that is still free. One queue so takes a quarter of the space, and no number of queues takes all.
// A queue that comes late may still grow to an equal share; see backlog_share.go.

const (
	freeRoomShare = 3
	// MinCapacity lets short queues go on while the store is nearly full. A full store then refuses
	// their messages, which is better than a drop.
	MinCapacity = 64 << 10
	// unknownRoom is the size of a queue in a store that does not tell its space.
	unknownRoom = 1 << 30
	// unlimitedBacklog leaves package session space to multiply a limit.
	unlimitedBacklog = math.MaxInt / 4
	// notToldYet is the least value by which a store says that it has not measured its space yet.
	notToldYet = math.MaxInt64 / 2
)

// QueueRoom implements core.RoomTeller.
func (l *Backlog) QueueRoom(tenant string) int {
	if !l.store.Pages() {
		return 0
	}
	switch space := l.space(); {
	case !space.isKnown:
		return min(unknownRoom, unlimitedBacklog)
	case space.isFull: // a full store refuses messages, so no queue has to drop one
		return unlimitedBacklog
	case space.room >= notToldYet: // no queue is cut short before the first look at the store
		return unlimitedBacklog
	default:
		return int(min(max(MinCapacity, space.room/freeRoomShare, l.shareAt(space.room, tenant)),
			unlimitedBacklog))
	}
}

// space says by how many bytes the backlog may still grow.
type space struct {
	// inStore does not fall when another program fills the store; see Capacity. room is inStore
	// within the limit of the application, and the space on the disks of the other nodes.
	inStore, room   int64
	isKnown, isFull bool
}

// space takes no lock.
func (l *Backlog) space() space {
	free, isKnown := l.freeInStore()
	s := space{inStore: math.MaxInt64, isKnown: isKnown, isFull: isKnown && free <= 0}
	if isKnown && free < notToldYet {
		s.inStore = l.room.Follow(max(0, free), l.allQueuedBytes)
	}
	s.room = s.inStore
	if d := l.disks.Load(); d != nil {
		s.room, s.isFull = min(s.room, d.RoomElsewhere), s.isFull || d.IsAnyFull
	}
	if l.most > 0 {
		bytes, _ := l.Bytes()
		s.room = max(0, min(s.room, l.most-bytes))
		s.isKnown, s.isFull = true, s.isFull || bytes >= l.most
	}
	return s
}

func (l *Backlog) freeInStore() (bytes int64, isKnown bool) {
	if l.store.IsReplicated() {
		if d := l.disks.Load(); d != nil {
			return d.Free, true
		}
		return math.MaxInt64, true
	}
	if w := l.store.Writer(); w != nil {
		return w.Free()
	}
	return 0, false
}

// allQueuedBytes returns about the size of the queues that are in the store of this node.
func (l *Backlog) allQueuedBytes() int64 {
	backlog, _ := l.Bytes()
	return max(backlog, l.store.QueuedBytes()) + l.ofOtherNodes.Load()
}

// Disks describes the disks of a cluster whose nodes all have the backlog. Each node tells for its
// own disk whether the queues or another program have taken the space.
type Disks struct {
	Free          int64 // on this node's disk
	RoomElsewhere int64 // the least result of OwnRoom on the other nodes
	IsAnyFull     bool
}

// SetDisks is called whenever a disk was measured.
func (l *Backlog) SetDisks(d Disks) { l.disks.Store(&d) }

// OwnRoom returns the space that the queues may still use on this node's disk, math.MaxInt64 if
// that is not known yet.
func (l *Backlog) OwnRoom() int64 {
	s := l.space()
	if s.room < notToldYet {
		l.shareAt(s.room, "") // a review saves the room, also on a node without queues
	}
	return s.inStore
}
