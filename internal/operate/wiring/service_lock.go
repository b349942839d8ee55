package wiring

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A service with Once runs on the node that holds its lock. The lock is a session without
// subscriptions, for which the nodes hold the same election as for a durable subscription. Its
// ClientID ends with naming.LockSuffix, so it is never the session of such a subscription.
//
// Release 0.10 uses the session of the durable subscription with the service's name as the lock.
// While the cluster may have such a node, the holder of the lock connects to that session too.

const (
	// lockExpiry is how long a lock outlives its last holder.
	lockExpiry = time.Hour
	// lockLevel is the format level from which all nodes use naming.LockSuffix.
	lockLevel = 11
)

// whileLocked calls fn whenever this node holds the lock of a service, until ctx ends or fn fails.
// The context of fn ends when the lock is lost.
func whileLocked(ctx context.Context, b *engine.Broker, name string, fn func(context.Context) error,
) error {
	o := lockOptions(name + naming.LockSuffix)
	locked := func(ctx context.Context, _ *inproc.Subscription) error {
		if cl := b.Cluster(); cl != nil && !cl.HasLevel(lockLevel) {
			return withOldLock(ctx, b, name, fn)
		}
		return fn(ctx)
	}
	return inproc.WhileSubscribed(ctx, b, nil, o, locked)
}

// lockOptions are those of a connection that leaves the filters and messages of its session alone.
func lockOptions(name string) inproc.Options {
	return inproc.Options{
		SubscribeOptions: engine.SubscribeOptions{Name: name, Expiry: lockExpiry},
		Idle:             true, KeepsFilters: true,
	}
}

// withOldLock calls fn once while no node of release 0.10 can run the service. When the upgrade is
// complete, it releases the old lock without interrupting fn.
func withOldLock(ctx context.Context, b *engine.Broker, name string, fn func(context.Context) error,
) error {
	cl, id, o := b.Cluster(), engine.ReservedPrefix+name, lockOptions(name)
	if inproc.CountFilters(b, id) > 0 {
		o.Expiry = 0 // it is a durable subscription, whose messages must not expire with the lock
	}
	upgrading, stop := cl.ContextWhile(ctx, func() bool { return !cl.HasLevel(lockLevel) })
	defer stop()
	lock, err := inproc.Subscribe(upgrading, b, id, nil, o)
	if err != nil {
		if upgrading.Err() != nil || inproc.IsPassing(err) {
			return nil // whileLocked tries again
		}
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer lock.Close()
	locked, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		select {
		case <-lock.Ended():
			cancel()
		case <-upgrading.Done():
			if cl.HasLevel(lockLevel) {
				_ = lock.Close() // cannot fail
			}
		}
	})
	return fn(locked)
}
