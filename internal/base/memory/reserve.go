package memory

import (
	"math"
	"runtime/metrics"
	"time"
)

// A Budget that is over refuses every client. If what clients have left behind could take it there,
// it would stay over when they have gone, even after a restart. So the last part of the limit is a
// reserve for connections and for messages on their way. What would stay is refused before that.

const (
	// lastingShare is the percentage of the limit that live objects take when the reserve starts.
	lastingShare = 65
	// farShare is the further percentage for FarInReserve.
	farShare = 5
	// collectorShare is the percentage of the limit at which the garbage collector should run.
	collectorShare = 80
	// recountInterval is the shortest time between two collections that only look for space.
	recountInterval = 5 * time.Second
	// messageShare is the limit divided by the largest message. A message that becomes a dead
	// letter needs about 12 times its size: for the packet, the store, the bridge's request and the
	// letter. The next message arrives meanwhile.
	messageShare = 32
	// leastLargestMessage is accepted with any limit.
	leastLargestMessage = 1 << 20
)

// WithLive sets the function that returns the size of the live objects, and returns b.
func (b *Budget) WithLive(live func() uint64) *Budget {
	b.live = live
	return b
}

// Live returns the bytes that the last garbage collection has found in use.
func (b *Budget) Live() uint64 { return b.live() }

// Expect counts some bytes as live, because they can come at any time and cannot be refused.
func (b *Budget) Expect(bytes int64) { b.expected.Store(bytes) }

// InReserve reports whether only the reserve is left, so that nothing may be added that stays.
func (b *Budget) InReserve() bool {
	if b == nil || !b.isNeeded() || !b.inReserve.Load() {
		return false
	}
	b.recount.Store(true)
	return true
}

// FarInReserve reports whether live objects have taken a part of the reserve too.
func (b *Budget) FarInReserve() bool {
	return b.liveWithoutHeld() > b.Limit()/100*(b.lasting+farShare)
}

// lookAtReserve decides whether only the reserve is left. Only a collection shows that objects have
// gone, and an idle process has none for minutes.
func (b *Budget) lookAtReserve(now time.Time) {
	if now.Sub(b.asked) >= recountInterval && b.recount.Swap(false) {
		b.asked = now
		b.free()
	}
	b.inReserve.Store(b.room() < 0)
}

func (b *Budget) room() int64 {
	limit := b.Limit()
	if limit == 0 {
		return math.MaxInt64
	}
	return limit/100*b.lasting - b.liveWithoutHeld() - b.expected.Load()
}

// Room returns how many bytes may be added before the reserve starts. If that seems to be less than
// wanted, it runs the garbage collector first.
func (b *Budget) Room(wanted int64) int64 {
	if b.room() < wanted {
		b.free()
	}
	return max(0, b.room())
}

// LargestMessage returns the size of the largest message that a memory limit has space for. A limit
// of 0 is none.
func LargestMessage(limit int64) uint32 {
	if limit <= 0 {
		return math.MaxUint32
	}
	return uint32(min(max(limit/messageShare, leastLargestMessage), math.MaxUint32))
}

// CollectorLimit returns the value for debug.SetMemoryLimit that suits a Budget of limit bytes.
func CollectorLimit(limit int64) int64 { return limit / 100 * collectorShare }

// liveHeap returns the bytes that the last garbage collection has found in use.
func liveHeap() uint64 { return Metric("/gc/heap/live:bytes") }

// Metric returns a number of package runtime/metrics, or 0 if this version of Go does not have it.
func Metric(name string) uint64 {
	sample := [...]metrics.Sample{{Name: name}}
	metrics.Read(sample[:])
	if sample[0].Value.Kind() != metrics.KindUint64 {
		return 0
	}
	return sample[0].Value.Uint64()
}
