package memory

import (
	"io/fs"
	"runtime/debug"
	"time"
)

// A program that sets no limit has not planned its heap together with the broker. So its Budget is
// all the memory of the container or the machine. That bounds the queues of clients, which get a
// share of any limit. But the program's own heap makes the broker refuse work only when the
// container or the machine is nearly full.

const (
	// Default is the argument of New for a program that sets no limit.
	Default = -1
	// defaultLastingShare replaces lastingShare for such a program.
	defaultLastingShare = 75
	// resizeInterval is the time between two readings of the container's limit, which can change.
	resizeInterval = 2 * time.Second
)

// newDefault returns the Budget of a program that sets no limit. root is that of the file system.
func newDefault(root fs.FS) *Budget {
	b := newBudget(nil, debug.FreeOSMemory).WithLive(liveHeap)
	b.lasting = defaultLastingShare
	b.size = func() int64 {
		sizes, isComplete := ReadSizes(root)
		if !isComplete && b.Limit() > 0 {
			return b.Limit()
		}
		return sizes.available()
	}
	b.used = func() uint64 {
		// With a limit of its own, the runtime lets garbage fill the memory up to that limit, and
		// collects the garbage in time.
		if runtimeLimit() <= b.Limit() {
			return b.live()
		}
		return Used()
	}
	b.SetLimit(b.size())
	return b
}

// resize lets a default limit follow the container.
func (b *Budget) resize(now time.Time) {
	if b.size != nil && now.Sub(b.resized) >= resizeInterval {
		b.resized = now
		b.SetLimit(b.size())
	}
}
