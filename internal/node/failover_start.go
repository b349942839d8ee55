package node

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
)

// To recognise rerouted messages, a node reads what its restored sessions have got in the last
// minute. That may be most of their backlogs. A message is rerouted only by the node that has it in
// flight, so a node that starts asks the others first. If none has anything in flight, as after a
// restart of the whole cluster, it reads nothing.

const (
	// inFlightRequest has the membership index at which the sender has joined. The answer has the
	// index that the receiver has applied, and whether it has messages in flight.
	inFlightRequest = "in flight"
	// inFlightTimeout is how long a node waits for the answers. It loses little by waiting: it
	// serves no clients before all members have heard of its routes.
	inFlightTimeout = 3 * time.Second
)

// checkRerouting sets NothingRerouted for the sessions that this node restores when it joins.
func (n *clusterNode) checkRerouting(f *failover) {
	if f.failed != n.Name() || f.coldStart || len(f.sessions) == 0 && f.adoption == nil ||
		!n.peersAreIdle(f.index) {
		return
	}
	if f.adoption != nil {
		f.adoption.NothingRerouted = true
	}
	for i := range f.sessions {
		f.sessions[i].NothingRerouted = true
	}
}

// peersAreIdle reports whether it is certain that no message can arrive which another node has
// routed before a membership index.
func (n *clusterNode) peersAreIdle(index uint64) bool {
	ctx, cancel := context.WithTimeout(n.Context(), inFlightTimeout)
	defer cancel()
	nodes := n.OtherMembers()
	answers := make(chan bool, len(nodes))
	for _, node := range nodes {
		go func() { answers <- n.peerIsIdle(ctx, node, index) }()
	}
	all := true
	for range nodes {
		if !<-answers {
			all = false
			cancel()
		}
	}
	return all
}

// peerIsIdle is peersAreIdle for one node, which may be starting too.
func (n *clusterNode) peerIsIdle(ctx context.Context, node string, index uint64) bool {
	for n.IsMember(node) {
		answer, err := n.Ask(ctx, node, inFlightRequest, codec.AppendUint(nil, index))
		if err == nil {
			r := codec.NewReader(answer)
			applied := r.Uint()
			inFlight := r.Bool()
			// A batch from an earlier run of the node may wait here. It is refused only when this
			// node has applied the restart.
			return r.Err() == nil && !inFlight && n.failovers.AwaitIndex(ctx, applied) == nil
		}
		if !syncx.Sleep(ctx, membership.CallRetryInterval) {
			return false
		}
	}
	return true // the batches of an evicted node are refused
}

// serveInFlight answers inFlightRequest.
func (n *clusterNode) serveInFlight(ctx context.Context, _ string, request []byte) ([]byte, error) {
	r := codec.NewReader(request)
	index := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	// From then on, this node sends nothing to the earlier run of the sender.
	if err := n.failovers.AwaitIndex(ctx, index); err != nil {
		return nil, err
	}
	applied := n.AppliedIndex()
	if !n.HasJoined(applied) {
		return nil, membership.ErrNotJoined // its earlier run is still the member
	}
	inFlight := n.Forwarder.Rerouting().HasInFlight()
	return codec.AppendBool(codec.AppendUint(nil, applied), inFlight), nil
}
