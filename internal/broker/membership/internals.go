package membership

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The white-box tests of package node put a node into states that no sequence of calls reaches
// reliably. This file opens to them what other code must not touch; a test in repotest fails if
// anything but a test calls Internals or Build.

// TermsInternals are the private parts of a terms.
type TermsInternals struct {
	Proposing *sync.RWMutex
	End       func()
}

// Internals is for tests only.
func (t *terms) Internals() TermsInternals {
	return TermsInternals{
		Proposing: &t.proposing,
		End:       t.end,
	}
}

// MemberInternals are the private parts of a Member.
type MemberInternals struct {
	Replicator  *Replicator
	Self        *Node
	Terms       *terms
	Up          *atomic.Bool
	JoinedAt    *atomic.Uint64
	AppliedAt   *atomic.Uint64
	BegunAt     *atomic.Uint64
	Epoch       *atomic.Uint64
	Announced   *atomic.Bool
	Leaving     *atomic.Bool
	End         chan struct{}
	SetContext  func(parent context.Context)
	Cancel      *context.CancelFunc
	Spawned     *syncx.PendingCount
	RunBarriers func()
}

// Internals is for tests only.
func (m *Member) Internals() MemberInternals {
	return MemberInternals{
		Replicator:  &m.replicator,
		Self:        &m.self,
		Terms:       &m.terms,
		Up:          &m.up,
		JoinedAt:    &m.joinedAt,
		AppliedAt:   &m.appliedAt,
		BegunAt:     &m.begunAt,
		Epoch:       &m.epoch,
		Announced:   &m.announced,
		Leaving:     &m.leaving,
		End:         m.end,
		SetContext:  m.setContext,
		Cancel:      &m.cancel,
		Spawned:     &m.spawned,
		RunBarriers: m.runBarriers,
	}
}

// setContext gives the node the context that Open would create.
func (m *Member) setContext(parent context.Context) {
	m.context, m.cancel = context.WithCancel(parent)
}
