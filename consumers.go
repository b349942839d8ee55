package shoal

import "context"

// Consumer describes the cluster-wide backlog of a [Bridge], the message rules, or a durable
// subscription.
type Consumer struct {
	// Name is that of a bridge, "shoal.rules" for the message rules, or "subscription/NAME".
	Name string
	// Unused is set if no node has the bridge or the subscription. A result of [Broker.Subscribe]
	// counts only while it is open. An unused consumer goes on collecting messages.
	Unused bool
	// Queued and QueuedBytes count the messages that it has not acknowledged.
	Queued      int
	QueuedBytes int
	DeadLetters int
	// ClientIDs names its sessions, for [Broker.Client] and [Broker.QueuedMessages].
	ClientIDs []string
}

// Consumers returns the consumers of the whole cluster, sorted by Name, with those that were
// removed. The error is an [*UnansweredError] if a node does not answer.
func (b *Broker) Consumers(ctx context.Context) ([]Consumer, error) {
	return publicResult[[]Consumer](partsOf(b).inspector.Consumers(ctx))
}

// DeleteConsumer deletes the subscriptions, the messages and the dead letters of an unused
// [Consumer] on all nodes, and returns when that is stored. The error is [ErrInvalidArgument] for
// one that is in use, [ErrNoSession] if nothing is left of it, or one of [Broker.Consumers].
func (b *Broker) DeleteConsumer(ctx context.Context, name string) error {
	return inspectError(partsOf(b).inspector.DeleteConsumer(ctx, name))
}
