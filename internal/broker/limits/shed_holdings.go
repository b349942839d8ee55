package limits

import (
	"math"
	"time"

	core "github.com/shoalmq/shoal/internal/state/session"
)

const (
	// pausePerVisit lengthens the ShedInterval for each session and entry, so that measuring takes
	// little time.
	pausePerVisit = 2 * time.Microsecond
	// entryBytes is the memory of an entry whose message another queue has too.
	entryBytes = 80
)

// MemoryOf returns the memory of a message and of its entry in a queue.
func MemoryOf(m *core.Message) int64 { return entryBytes + int64(m.Memory()) }

// Holder is a session, and the memory that it had. It includes messages that others share.
type Holder[S any] struct {
	Session          S
	Tenant           string
	Pages            bool   // unsent messages go to the disk
	IsProtected      bool   // its full queue refuses publishers
	IsLasting        bool   // it outlives its connection
	Acknowledgements uint32 // see core.Session.Acknowledgements

	queued, qos0 int64
	buffers      int64 // of the connection
	added        int64 // its part of Holdings.unpaged
}

// HasQueued reports whether AddQueued was called.
func (h Holder[S]) HasQueued() bool { return h.queued > 0 }

// releasable returns the bytes that steps 1 and 3 may free.
func (h Holder[S]) releasable() int64 { return h.unpaged() + h.buffers }

// unpaged returns the bytes in queues that cannot go to the disk.
func (h Holder[S]) unpaged() int64 {
	if h.Pages {
		return h.qos0
	}
	return h.queued + h.qos0
}

// Holdings is a measurement of all sessions. Its sums have each message once. The zero value is
// empty.
type Holdings[S any] struct {
	holders                 []Holder[S]
	unpaged, paged, buffers int64
	lasting                 int64 // the part in the queues of persistent sessions
	seen                    map[*core.Message]struct{}
	visited                 int // sessions and entries
}

// addedBy returns by how much one more entry for a message increases the memory.
func (all *Holdings[S]) addedBy(m *core.Message) int64 {
	all.visited++
	if _, seen := all.seen[m]; seen {
		return entryBytes
	}
	if all.seen == nil {
		all.seen = make(map[*core.Message]struct{})
	}
	all.seen[m] = struct{}{}
	return MemoryOf(m)
}

// AddQueued counts a message in the queue of a session.
func (all *Holdings[S]) AddQueued(h *Holder[S], m *core.Message) {
	h.queued += MemoryOf(m)
	added := all.addedBy(m)
	if h.Pages {
		all.paged += added
	} else {
		h.added += added
	}
	if h.IsLasting {
		all.lasting += added
	}
}

// AddQoS0 counts a QoS 0 message that waits for a slow client.
func (all *Holdings[S]) AddQoS0(h *Holder[S], m *core.Message) {
	h.qos0 += MemoryOf(m)
	h.added += all.addedBy(m)
}

// AddConn counts the bytes of such messages that are encoded, and the buffers of the connection.
func (all *Holdings[S]) AddConn(h *Holder[S], encoded, buffers int64) {
	h.qos0 += encoded
	h.added += encoded
	h.buffers += buffers
	all.buffers += buffers
}

// Add ends the measurement of a session.
func (all *Holdings[S]) Add(h Holder[S]) {
	all.visited++
	all.unpaged += h.added
	if h.unpaged() > 0 || h.releasable() > HarmlessBytes {
		all.holders = append(all.holders, h)
	}
}

// Pause returns how much longer than the ShedInterval the next measurement waits.
func (all *Holdings[S]) Pause() time.Duration { return time.Duration(all.visited) * pausePerVisit }

// level returns the size from which a holder pays. It is as far below the largest one as the
// allowance is below the sum, since a shared message is freed only when all its holders drop it.
func level(largest, sum, allowance int64) int64 {
	if sum <= allowance {
		return math.MaxInt64
	}
	return int64(float64(largest) * float64(allowance) / float64(sum))
}

// mostReleasable returns the largest Holder.releasable.
func (all *Holdings[S]) mostReleasable() (largest int64) {
	for _, h := range all.holders {
		largest = max(largest, h.releasable())
	}
	return largest
}

// levelsOfTenants returns the level of Holder.unpaged for each tenant. The tenants that hold the
// most pay, so that many short queues of one tenant cannot push out a long queue of another.
func (all *Holdings[S]) levelsOfTenants(allowance int64) map[string]int64 {
	sums, levels := make(map[string]int64), make(map[string]int64)
	var largestSum int64
	for _, h := range all.holders {
		sums[h.Tenant] += h.added
		largestSum = max(largestSum, sums[h.Tenant])
		levels[h.Tenant] = max(levels[h.Tenant], h.unpaged())
	}
	allowedSum := level(largestSum, all.unpaged, allowance)
	for tenant, largest := range levels {
		levels[tenant] = level(largest, sums[tenant], allowedSum)
	}
	return levels
}
