package limits

import (
	"math"
	"sync/atomic"
)

// mostPerByte is more than a store needs for one byte of a queue, with its logs.
const mostPerByte = 4

// Capacity is the space in a store by which the length of a queue is limited. It falls only as fast
// as the queues grow. To cut a queue short would lose messages and free nothing if another program
// fills the disk; the full store then refuses their publishers. Any goroutine may call its methods.
type Capacity struct{ last atomic.Pointer[reading] }

type reading struct{ free, queued, room int64 }

// Resume continues with the last result of Follow before a restart, or with 0. queued is the size
// of all queues.
func (r *Capacity) Resume(room, queued int64) { r.last.Store(&reading{-1, queued, room}) }

// Follow returns the space for the bytes that are free, or math.MaxInt64 before Resume. queued
// returns the bytes in all queues, and is called only if free has changed.
func (r *Capacity) Follow(free int64, queued func() int64) int64 {
	last := r.last.Load()
	switch {
	case last == nil:
		return math.MaxInt64
	case last.free == free:
		return last.room
	}
	now := &reading{free: free, queued: queued()}
	now.room = max(free, last.room-mostPerByte*max(0, now.queued-last.queued))
	r.last.CompareAndSwap(last, now)
	return now.room
}
