package node

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
)

// A message is routed by the subscriptions that its node knows at that moment. It may then take
// long to arrive, if it is relayed to a member that has moved, or rerouted after a failure. So a
// session that replaces a subscription keeps the old one until the messages have arrived which were
// routed before the new one; see engine/subscribe_replace.go.

const (
	// settleRequest is answered when the messages that a node has routed so far are accepted or
	// refused. It has no body.
	settleRequest = "settle"
)

// Settle implements engine.Node: it returns when the messages that any node has routed so far are
// accepted or refused.
func (n *clusterNode) Settle(ctx context.Context) error {
	nodes := append(n.OtherMembers(), n.Name())
	return onEach(nodes, func(node string) error { return n.askToSettle(ctx, node) })
}

// askToSettle also returns nil when the node is evicted, because it then acknowledges nothing more.
func (n *clusterNode) askToSettle(ctx context.Context, node string) error {
	for n.IsMember(node) {
		_, err := n.Ask(ctx, node, settleRequest, nil)
		if err == nil {
			return nil
		}
		if !syncx.Sleep(ctx, membership.CallRetryInterval) {
			return err
		}
	}
	return nil
}

// serveSettle answers settleRequest. It starts again if the members change, because messages then
// come back from a failed node.
func (n *clusterNode) serveSettle(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	steps := []func(context.Context) error{
		n.Routing().Wait, n.failovers.Await, n.Forwarder.AwaitAnswers, n.awaitRelays,
	}
	for {
		index := n.AppliedIndex()
		for _, await := range steps {
			if err := await(ctx); err != nil {
				return nil, err
			}
		}
		if n.BegunIndex() == index {
			return nil, nil
		}
	}
}

// awaitRelays returns when the messages that wait to be relayed now have their results.
func (n *clusterNode) awaitRelays(ctx context.Context) error {
	last := make(map[relayQueue]uint64)
	n.mu.Lock()
	for q, list := range n.relays {
		if len(list) > 0 {
			last[q] = list[len(list)-1].attempt
		}
	}
	n.mu.Unlock()
	for q, attempt := range last {
		for n.hasRelay(q, attempt) {
			if !syncx.Sleep(ctx, engine.RelayInterval) {
				return ctx.Err()
			}
		}
	}
	return nil
}

func (n *clusterNode) hasRelay(q relayQueue, attempt uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.relays[q], func(rl relay) bool { return rl.attempt == attempt })
}
