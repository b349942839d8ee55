package persist

import (
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The white-box tests of package node put a node into states that no sequence of calls reaches
// reliably. This file opens to them what other code must not touch; a test in repotest fails if
// anything but a test calls Internals or Build.

// MirrorInternals are the private parts of a Mirror.
type MirrorInternals struct {
	Log   **kv.SharedWriter
	Fence *kv.Fence
	Waits *syncx.Batcher[indexWaiter]
}

// Internals is for tests only.
func (w *Mirror) Internals() MirrorInternals {
	return MirrorInternals{
		Log:   &w.shared,
		Fence: &w.fence,
		Waits: w.waits[kv.SpaceDeliveryLocks],
	}
}

// IndexWaiterInternals are the private parts of an indexWaiter.
type IndexWaiterInternals struct {
	Index uint64
	Then  func(error)
}

// Internals is for tests only.
func (x *indexWaiter) Internals() IndexWaiterInternals {
	return IndexWaiterInternals{
		Index: x.index,
		Then:  x.then,
	}
}
