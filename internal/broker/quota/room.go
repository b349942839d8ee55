package quota

import (
	"math"
	"sync/atomic"
)

// mostPerByte is more than a store needs for one byte of a queue, with its logs.
const mostPerByte = 4

// Room is the room of a store by which the length of a queue is limited. It falls only as fast as
// the queues grow. To cut a queue short would lose messages and free nothing if another program
// fills the disk; the full store then refuses their publishers. The zero Room is ready, and any
// goroutine may call it.
type Room struct{ last atomic.Pointer[reading] }

type reading struct{ free, queued, room int64 }

// Follow returns the room for the bytes that are free, which is math.MaxInt64 before the store has
// told that. queued returns the bytes in all queues, and is called only if free has changed.
func (r *Room) Follow(free int64, queued func() int64) int64 {
	last := r.last.Load()
	switch {
	case free == math.MaxInt64:
		return free
	case last != nil && last.free == free:
		return last.room
	}
	now := &reading{free, queued(), free}
	if last != nil {
		now.room = max(free, last.room-mostPerByte*max(0, now.queued-last.queued))
	}
	r.last.CompareAndSwap(last, now)
	return now.room
}
