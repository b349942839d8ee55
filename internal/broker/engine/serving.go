package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// A node acts only while it serves. Without a lease, its copy of the replicated state may be old or
// empty, and other nodes may have taken over its sessions. So everything that the application asks
// of the cluster passes one of the functions of this file:
//
//   - A call that reads, or acts on what it has read, starts with AwaitCurrent.
//   - A call that may wait for a cluster to form starts with AwaitServing.
//   - Code of the application that must run on only one node gets the context of WhileServing.
//
// A single broker always serves. TestNodeActsOnlyWhileItServes in package admin tries every method
// and route.

// Serving reports whether this node may accept messages, and act for its cluster now.
func (b *Broker) Serving() bool { return b.cluster == nil || b.cluster.Serving() }

// AwaitServing waits until the broker runs and serves, or ctx ends. On a witness it fails at once.
func (b *Broker) AwaitServing(ctx context.Context) error {
	if err := b.AwaitRunning(ctx); err != nil || b.cluster == nil {
		return err
	}
	return b.cluster.AwaitServing(ctx)
}

// AwaitCurrent returns nil when this node has the current state of its cluster, as a witness may
// too. It returns ErrNotServing after membership.LeaseWait, which is longer than an election. It
// does not wait for Start, and succeeds during Shutdown until the node has left.
func (b *Broker) AwaitCurrent(ctx context.Context) error {
	switch {
	case !b.HasRun():
		return errs.ErrNotStarted
	case b.cluster == nil:
		return nil
	}
	return b.cluster.AwaitCurrent(ctx)
}

// WhileServing returns a context that ends when this node stops serving. It has ended already if
// the node does not serve now.
func (b *Broker) WhileServing(ctx context.Context) (context.Context, context.CancelFunc) {
	if b.cluster == nil {
		return context.WithCancel(ctx)
	}
	epoch := b.cluster.LeaseEpoch()
	return b.cluster.ContextWhile(ctx, func() bool { return b.cluster.IsServingSince(epoch) })
}
