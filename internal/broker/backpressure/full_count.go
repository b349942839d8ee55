package backpressure

import (
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// FullCount knows whether any queue of the cluster refuses messages. Its methods may be called
// concurrently, after Init.
type FullCount struct {
	// count is that of the full queues on this node. It has one more while there is such a queue on
	// another node. So a message needs one load to pass.
	count     atomic.Int32
	elsewhere atomic.Pointer[Reports]
	changed   chan struct{}
}

// Init prepares the zero value.
func (f *FullCount) Init() { f.changed = make(chan struct{}, 1) }

// Any reports whether a queue is full, here or on another node.
func (f *FullCount) Any() bool { return f.count.Load() != 0 }

// Changed returns a channel that has an element when this node must report its queues again.
func (f *FullCount) Changed() chan struct{} { return f.changed }

// Note takes the Change of a queue on this node.
func (f *FullCount) Note(c Change) {
	switch c {
	case Unchanged:
		return
	case Filled:
		f.count.Add(1)
	case Drained:
		f.count.Add(-1)
	case ReserveChanged:
	}
	syncx.Notify(f.changed)
}

// RenewReport has the node report again, if a queue of the cluster is full. The caller changes
// something that the report has, and holds the lock that guards it: a subscription or the
// permissions of a queue that may refuse, or any member of a group.
func (f *FullCount) RenewReport() {
	if f.Any() {
		syncx.Notify(f.changed)
	}
}

// Elsewhere returns the argument of SetElsewhere.
func (f *FullCount) Elsewhere() *Reports { return f.elsewhere.Load() }

// SetElsewhere takes the reports of all other nodes, which may be nil. It returns the groups that
// have more space than before.
func (f *FullCount) SetElsewhere(now *Reports) (drained []string) {
	if now != nil {
		f.count.Add(1)
	}
	before := f.elsewhere.Swap(now)
	if before == nil {
		return nil
	}
	f.count.Add(-1)
	for _, group := range before.FullGroups() {
		if now.hasMoreRoom(before, group) {
			drained = append(drained, group)
		}
	}
	return drained
}
