package limits

import (
	"cmp"
	"math"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// BacklogStore describes where a broker keeps its backlog. Its methods take no lock of a session.
type BacklogStore interface {
	// Writer returns nil if there is no Storage.
	Writer() *kv.Writer
	IsSharded() bool
	// Pages reports whether the queues of offline clients leave memory.
	Pages() bool
	// IsReplicated reports whether this node's disk has the backlogs of all nodes. ReplicatedBytes
	// is their size, and the part of it that sessions have taken from the fan-out log.
	IsReplicated() bool
	ReplicatedBytes() (bytes, listed int64)
	// QueuedBytes returns the size of all queues of this node, in memory or not.
	QueuedBytes() int64
}

// Backlog decides how far the queues that are not in memory may grow.
//
// The backlog has up to three limits: the one that the application sets, the space in the Storage,
// and in a cluster the space on the smallest disk. When one of them is reached, a message that
// would add to the backlog is refused before any subscriber gets it. Clients that keep up are not
// affected. Its methods may be called concurrently.
type Backlog struct {
	store BacklogStore
	most  int64 // the limit of the program, or 0
	// paged is the cost of the paged entries of this node's sessions, and listed the part that
	// they have taken from the fan-out log.
	paged, listed atomic.Int64
	// shortAt is the limit while a disk has little space, and otherwise 0.
	shortAt      atomic.Int64
	disks        atomic.Pointer[Disks]
	ofOtherNodes atomic.Int64 // the size of their queues in a shared store
	room         Capacity
	sharing
}

// NewBacklog returns the Backlog of an empty backlog. most is the limit of the application, or 0.
func NewBacklog(store BacklogStore, most int64) *Backlog {
	l := &Backlog{store: store, most: most}
	l.due = make(chan struct{}, 1)
	return l
}

// AddPaged counts entries that have left memory, or with a negative size those that are back.
// listed is the part of bytes that is from the fan-out log.
func (l *Backlog) AddPaged(bytes, listed int) {
	l.paged.Add(int64(bytes))
	l.listed.Add(int64(listed))
}

// Bytes returns the size of the queued messages that are not in memory, and the limit for
// it, 0 if there is none.
//
// What sessions have taken from the fan-out log counts as one queue, as in
// BacklogStore.QueuedBytes. A restore gives each session its own entries for these messages, and
// must not fill the backlog.
func (l *Backlog) Bytes() (bytes, limit int64) {
	bytes, listed := l.paged.Load(), l.listed.Load()
	if l.store.IsReplicated() {
		bytes, listed = l.store.ReplicatedBytes()
	}
	if listed > 0 {
		bytes = max(bytes-listed, min(bytes, l.store.QueuedBytes()))
	}
	if short := l.shortAt.Load(); short > 0 {
		return bytes, min(short, cmp.Or(l.most, math.MaxInt64))
	}
	return bytes, l.most
}

// Reported is Bytes with the limit that the space in the Storage sets. Shards have no
// common limit, and the status names one that is full.
func (l *Backlog) Reported() (bytes, limit int64) {
	bytes, limit = l.Bytes()
	if w := l.store.Writer(); w != nil && !l.store.IsSharded() {
		if room, near := w.Room(); room == 0 {
			limit = metrics.NoRoom
		} else if near {
			limit = min(bytes+room, cmp.Or(limit, math.MaxInt64))
		}
	}
	return bytes, limit
}

// SetDiskLimit sets the limit that the disks of the nodes require, 0 for none.
func (l *Backlog) SetDiskLimit(bytes int64) { l.shortAt.Store(bytes) }

// IsReached is LacksRoom for an empty payload.
func (l *Backlog) IsReached() bool { return l.LacksRoom(0) }

// LacksRoom reports whether the backlog is at its limit, or the store has no space for a payload.
func (l *Backlog) LacksRoom(payload int) bool {
	if w := l.store.Writer(); w != nil && w.LacksRoom(payload) {
		return true
	}
	if l.most == 0 && l.shortAt.Load() == 0 {
		return false
	}
	bytes, limit := l.Bytes()
	return limit > 0 && bytes >= limit
}

// HasReserve reports whether a handler may add to a backlog that is at its limit. A store or a disk
// without free space has no reserve.
func (l *Backlog) HasReserve(payload int) bool {
	if w := l.store.Writer(); w != nil && w.LacksRoom(payload) {
		return false
	}
	bytes, limit := l.Bytes()
	if short := l.shortAt.Load(); short > 0 && bytes >= short {
		return false
	}
	return bytes-limit < MinHeadroom/2
}
