package membership

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/packets"
)

// Serving reports whether this node may accept and acknowledge messages: it has a lease, and the
// cluster knows its subscriptions.
func (n *Member) Serving() bool { return n.up.Load() && n.announced.Load() && n.replicator.Serving() }

// RoutesAnnounced records that the cluster knows all subscriptions of this node. The caller calls
// stir afterwards.
func (n *Member) RoutesAnnounced() { n.announced.Store(true) }

// LeaseEpoch returns a number that changes whenever this node stops serving clients.
func (n *Member) LeaseEpoch() uint64 { return n.epoch.Load() }

// IsServingSince reports whether this node has had its lease and its state since it read tenure.
func (n *Member) IsServingSince(tenure uint64) bool {
	return n.Serving() && n.epoch.Load() == tenure
}

// LeaseChanged records that the lease of this node has begun or ended.
func (n *Member) LeaseChanged(held bool) {
	if held {
		n.leasedAt.Store(time.Now().UnixNano())
	} else {
		n.leasedAt.Store(math.MaxInt64)
		n.epoch.Add(1)
	}
	n.watchLease(held)
	n.Notify()
}

// watchLease is called when this node loses or gets its lease. If it gets no new lease for
// LeaseWait, it disconnects its clients, because no messages reach them here.
func (n *Member) watchLease(serving bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leaseTimer != nil {
		n.leaseTimer.Stop()
		n.leaseTimer = nil
	}
	if serving || n.context.Err() != nil {
		return
	}
	n.leaseTimer = time.AfterFunc(LeaseWait, func() {
		if !n.replicator.Serving() && n.context.Err() == nil {
			n.leaseExpired()
		}
	})
}

// AwaitServing waits until serving returns true.
func (n *Member) AwaitServing(ctx context.Context) error {
	for {
		n.mu.Lock()
		changed := n.changed
		n.mu.Unlock()
		if n.Serving() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			e := n.Redirect("this node has no contact with the majority of its cluster")
			return &errs.Error{
				ReasonCode: e.ReasonCode, Reason: e.Reason,
				Err: errors.Join(errs.ErrNotServing, ctx.Err()),
			}
		case <-n.context.Done():
			return &errs.Error{ReasonCode: packets.ServerShuttingDown, Err: errs.ErrClosed}
		}
	}
}

// AwaitServingToPublish is awaitServing for a message that the program publishes. It fails after
// LeaseWait, because the program, unlike a client, cannot be sent to another node.
func (n *Member) AwaitServingToPublish(ctx context.Context) error {
	if n.Serving() {
		return nil
	}
	patient, cancel := context.WithTimeout(ctx, LeaseWait)
	defer cancel()
	switch err := n.AwaitServing(patient); {
	case err == nil || errors.Is(err, errs.ErrClosed):
		return err
	case ctx.Err() != nil:
		return &errs.Error{
			ReasonCode: packets.ServerUnavailable, Reason: ReasonNotServing,
			Err: errors.Join(errs.ErrNotServing, ctx.Err()),
		}
	}
	return &errs.Error{
		ReasonCode: packets.ServerUnavailable, Reason: ReasonNotServing,
		Err: errs.ErrNotServing,
	}
}

// LeaseWait is how long a message waits while this node has no lease, before it is refused.
const LeaseWait = 5 * time.Second

const ReasonNotServing = "this node is separated from its cluster; publish again later, or to another node"

// Notify wakes those who wait in awaitServing.
func (n *Member) Notify() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.changed)
	n.changed = make(chan struct{})
}

// When the lease of this node has ended, the cluster may declare the node lost, and accept its
// clients on other nodes. A node that has not applied the loss yet still sends messages here. The
// old connections must not get them (guarantee 3). So a message from another node is routed only if
// this node has had its lease at some moment after the message arrived. Such a message was
// published before any client was accepted elsewhere, however long its delivery takes.

// AwaitLease returns nil as soon as this node has a lease. It returns an error if the node leaves,
// or if the cluster has removed it since step.
//
// awaitServing would wait too long: a node that joins accepts messages for the sessions that it has
// inherited before it serves clients.
func (n *Member) AwaitLease(ctx context.Context, step uint64) error {
	for !n.replicator.Serving() {
		n.mu.Lock()
		changed := n.changed
		n.mu.Unlock()
		if n.WasEvictedSince(step) {
			return ErrSentBeforeEviction
		}
		if n.replicator.Serving() { // it may have begun before changed was read
			break
		}
		select {
		case <-changed:
		case <-n.end:
			return errs.ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// MoveTimeout is how long a session stays that expires while it is being moved.
const MoveTimeout = 30 * time.Second

// MoveMayCommit reports whether the replicated log may still get a move that began at a given time.
// A move has failed when this node has had its lease for MoveTimeout since. Without a leader, the
// proposal of the other node waits for any length of time.
func (n *Member) MoveMayCommit(began time.Time) bool {
	return time.Since(began) < MoveTimeout || !n.replicator.Serving() ||
		time.Since(time.Unix(0, n.leasedAt.Load())) < MoveTimeout
}
