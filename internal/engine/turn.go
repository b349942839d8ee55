package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
)

// In a cluster, programs on several nodes may have a Subscription with the same Name. Only one of
// them has the session at a time, and the others wait. A node may take the session if it is the
// session's home, which happens after the loss of another node, or if no program on the home has
// such a Subscription any more. If several nodes try at once, the replicated log decides, because
// each claim has the condition that there was no other claim since (fsm.Claim.Follows).

const (
	// turnInterval is the time between two checks.
	turnInterval = 250 * time.Millisecond
	// turnPatience is how long the others wait while the Subscription on the session's home is
	// not connected, since the program there may be restarting.
	turnPatience = 10 * time.Second
)

// Answers to callOwn.
const (
	ownUnwanted byte = iota // the node has no Subscription with that Name
	ownWanted               // it has one, which is not connected
	ownConnected
	ownUnknown // the node did not answer
)

// awaitTurn returns when this node may connect to the session id, with the epoch of the last
// claim that it knew then.
func awaitTurn(ctx context.Context, b *Broker, id string) (follows uint64, err error) {
	if b.cluster == nil {
		return 0, nil
	}
	began := time.Now()
	free := began // since when the session is not connected anywhere
	timer := time.NewTimer(turnInterval)
	defer timer.Stop()
	for {
		if err := b.cluster.awaitServing(ctx); err != nil {
			return 0, err
		}
		node, epoch := whereOwn(b.cluster.member, id)
		if node == "" || node == b.cluster.name() {
			return epoch, nil
		}
		switch askOwn(ctx, b.cluster.member, node, id) {
		case ownUnwanted:
			return epoch, nil
		case ownConnected, ownUnknown:
			free = time.Now()
		}
		if time.Since(free) >= turnPatience {
			return epoch, nil
		}
		timer.Reset(turnInterval)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-b.stopping():
			return 0, ErrClosed
		}
	}
}

// whereOwn returns the node to which the session's client is connected, or otherwise the
// session's home, and the epoch of the last claim. node is "" if there is no session.
func whereOwn(n *member, id string) (node string, epoch uint64) {
	o := n.state.Owner(id)
	switch {
	case o == nil:
		return "", 0
	case o.Node != "":
		return o.Node, o.Epoch
	}
	return o.Home, o.Epoch
}

// askOwn asks a node for its state of a session.
func askOwn(ctx context.Context, n *member, node, id string) byte {
	ctx, cancel := context.WithTimeout(ctx, servingPatience)
	defer cancel()
	answer, err := n.c.Call(ctx, node, codec.AppendString(request(callOwn), id))
	if err != nil {
		return ownUnknown
	}
	r, err := record.Open(answer)
	if err != nil {
		return ownUnknown
	}
	state := r.Byte()
	if r.Err() != nil {
		return ownUnknown
	}
	return state
}

// serveOwnState answers callOwn.
func serveOwnState(b *Broker, id string) []byte {
	state := ownUnwanted
	if b.own.has(id) {
		state = ownWanted
	}
	if b.isConnected(id) {
		state = ownConnected
	}
	return answer(state)
}
