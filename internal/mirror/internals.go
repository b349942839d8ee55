package mirror

import (
	"context"
	"sync"

	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/syncx"
)

// The white-box tests of package node put a node into states that no sequence of calls reaches
// reliably. This file opens to them what other code must not touch; a test in repotest fails if
// anything but a test calls Internals or Build.

// CanaryInternals are the private parts of a Canary.
type CanaryInternals struct {
	Check func()
}

// Internals is for tests only.
func (w *Canary) Internals() CanaryInternals {
	return CanaryInternals{
		Check: w.check,
	}
}

// MirrorWriterInternals are the private parts of a Writer.
type MirrorWriterInternals struct {
	Resync func(ctx context.Context) error
	N      *membership.Member
	Log    **kv.FencedWriter
	Mu     *sync.Mutex
	Fence  *kv.Fence
	Ready  *bool
	Missed int
	Waits  *syncx.Batcher[indexWaiter]
	Run    func()
}

// Internals is for tests only.
func (k *Writer) Internals() MirrorWriterInternals {
	return MirrorWriterInternals{
		Resync: k.resync,
		N:      k.member,
		Log:    &k.shared,
		Mu:     &k.mu,
		Fence:  &k.fence,
		Ready:  &k.ready,
		Missed: k.missed,
		Waits:  k.waits,
		Run:    k.run,
	}
}

// IndexWaiterInternals are the private parts of a indexWaiter.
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

// CanaryFixture has the fields of a Canary that tests set.
type CanaryFixture struct {
	K               *Writer
	RewriteSessions func(context.Context) (int, error)
	Space           string
	Run             uint64
}

// Build is for tests only.
func (f CanaryFixture) Build() *Canary {
	return &Canary{
		writer:          f.K,
		rewriteSessions: f.RewriteSessions,
		space:           f.Space,
		run:             f.Run,
	}
}
