package engine

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// serving reports whether this node may accept and acknowledge messages: it has a lease, and the
// cluster knows its subscriptions.
func (n *member) serving() bool { return n.up.Load() && n.announced.Load() && n.replicator.Serving() }

// routesAnnounced records that the cluster knows all subscriptions of this node. The caller calls
// stir afterwards.
func (n *member) routesAnnounced() { n.announced.Store(true) }

// leaseEpoch returns a number that changes whenever this node stops serving clients.
func (n *member) leaseEpoch() uint64 { return n.epoch.Load() }

// isServingSince reports whether this node has had its lease and its state since it read tenure.
func (n *member) isServingSince(tenure uint64) bool {
	return n.serving() && n.epoch.Load() == tenure
}

// leaseChanged records that the lease of this node has begun or ended.
func (n *member) leaseChanged(held bool) {
	if held {
		n.leasedAt.Store(time.Now().UnixNano())
	} else {
		n.leasedAt.Store(math.MaxInt64)
		n.epoch.Add(1)
	}
	n.watchLease(held)
	n.notify()
}

// watchLease is called when this node loses or gets its lease. If it gets no new lease for
// leaseWait, it disconnects its clients, because no messages reach them here.
func (n *member) watchLease(serving bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leaseTimer != nil {
		n.leaseTimer.Stop()
		n.leaseTimer = nil
	}
	if serving || n.context.Err() != nil {
		return
	}
	n.leaseTimer = time.AfterFunc(leaseWait, func() {
		if !n.replicator.Serving() && n.context.Err() == nil {
			n.leaseExpired()
		}
	})
}

// awaitServing waits until serving returns true.
func (n *member) awaitServing(ctx context.Context) error {
	for {
		n.mu.Lock()
		changed := n.changed
		n.mu.Unlock()
		if n.serving() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			e := n.redirect("this node has no contact with the majority of its cluster")
			return &Error{
				ReasonCode: e.ReasonCode, Reason: e.Reason,
				Err: errors.Join(ErrNotServing, ctx.Err()),
			}
		case <-n.context.Done():
			return &Error{ReasonCode: packets.ServerShuttingDown, Err: ErrClosed}
		}
	}
}

// awaitServingToPublish is awaitServing for a message that the program publishes. It fails after
// leaseWait, because the program, unlike a client, cannot be sent to another node.
func (n *member) awaitServingToPublish(ctx context.Context) error {
	if n.serving() {
		return nil
	}
	patient, cancel := context.WithTimeout(ctx, leaseWait)
	defer cancel()
	switch err := n.awaitServing(patient); {
	case err == nil || errors.Is(err, ErrClosed):
		return err
	case ctx.Err() != nil:
		return &Error{
			ReasonCode: packets.ServerUnavailable, Reason: reasonNotServing,
			Err: errors.Join(ErrNotServing, ctx.Err()),
		}
	}
	return &Error{
		ReasonCode: packets.ServerUnavailable, Reason: reasonNotServing,
		Err: ErrNotServing,
	}
}

// leaseWait is how long a message waits while this node has no lease, before it is refused.
const leaseWait = 5 * time.Second

const reasonNotServing = "this node is separated from its cluster; publish again later, or to another node"

// notify wakes those who wait in awaitServing.
func (n *member) notify() {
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

// awaitLease returns nil as soon as this node has a lease. It returns an error if the node leaves,
// or if the cluster has removed it since step.
//
// awaitServing would wait too long: a node that joins accepts messages for the sessions that it has
// inherited before it serves clients.
func (n *member) awaitLease(ctx context.Context, step uint64) error {
	for !n.replicator.Serving() {
		n.mu.Lock()
		changed := n.changed
		n.mu.Unlock()
		if n.wasEvictedSince(step) {
			return errSentBeforeEviction
		}
		if n.replicator.Serving() { // it may have begun before changed was read
			break
		}
		select {
		case <-changed:
		case <-n.end:
			return ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// moveTimeout is how long a session stays that expires while it is being moved.
const moveTimeout = 30 * time.Second

// moveMayCommit reports whether the replicated log may still get a move that began at a given time.
// A move has failed when this node has had its lease for moveTimeout since. Without a leader, the
// proposal of the other node waits for any length of time.
func (n *member) moveMayCommit(began time.Time) bool {
	return time.Since(began) < moveTimeout || !n.replicator.Serving() ||
		time.Since(time.Unix(0, n.leasedAt.Load())) < moveTimeout
}
