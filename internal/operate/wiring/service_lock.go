package wiring

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A service with Once runs on the node that holds its lock. The lock is a session without
// subscriptions, for which the nodes hold the same election as for a durable subscription. Its
// ClientID ends with naming.LockSuffix, so it is never the session of such a subscription.

// lockExpiry is how long a lock outlives its last holder.
const lockExpiry = time.Hour

// whileLocked calls fn whenever this node holds the lock of a service, until ctx ends or fn fails.
// The context of fn ends when the lock is lost.
func whileLocked(ctx context.Context, b *engine.Broker, name string, fn func(context.Context) error,
) error {
	o := inproc.Options{
		SubscribeOptions: engine.SubscribeOptions{
			Name: name + naming.LockSuffix, Expiry: lockExpiry,
		},
		Idle: true, KeepsFilters: true,
	}
	locked := func(ctx context.Context, _ *inproc.Subscription) error { return fn(ctx) }
	return inproc.WhileSubscribed(ctx, b, nil, o, locked)
}
