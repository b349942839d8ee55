package engine

import "context"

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
	for !n.c.Serving() {
		n.mu.Lock()
		changed := n.changed
		n.mu.Unlock()
		if n.wasGivenUpSince(step) {
			return errGivenUp
		}
		if n.c.Serving() { // it may have begun before changed was read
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
