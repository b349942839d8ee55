package clusterapi

import "context"

// This file lets the broker and package cluster reach each other through a Replicator of the
// application that wraps one or both, and so hides their optional methods. They use the context of
// Replicator.Start, which a wrapper passes on.

// ConnectFunc gets the state machine as it has arrived in package cluster, and a function that
// returns the cluster's format level. It returns the state machine to use. M is shoal.StateMachine.
type ConnectFunc[M any] func(sm M, level func() int) M

type connectKey struct{}

// WithConnect returns a context for which Connect calls f.
func WithConnect[M any](ctx context.Context, f ConnectFunc[M]) context.Context {
	return context.WithValue(ctx, connectKey{}, f)
}

// Connect calls the ConnectFunc of ctx. It returns sm if there is none.
func Connect[M any](ctx context.Context, sm M, level func() int) M {
	if f, ok := ctx.Value(connectKey{}).(ConnectFunc[M]); ok {
		return f(sm, level)
	}
	return sm
}

type sharedKey struct{}

// WithSharedStore returns a context for which HasSharedStore is true.
func WithSharedStore(ctx context.Context) context.Context {
	return context.WithValue(ctx, sharedKey{}, true)
}

// HasSharedStore reports whether the nodes keep their data in a store that they share.
func HasSharedStore(ctx context.Context) bool { return ctx.Value(sharedKey{}) != nil }

// AttributeLevels is the attribute with the format levels that a node supports. Only package
// cluster sets it, so it shows before Start that this package is behind a wrapper.
const AttributeLevels = "levels"

// WrappedLevel is the first format level by which entries are applied if a wrapper hides
// shoal.Reporter. The entries of lower levels were applied by level 1 then, and an old log must
// replay as it did.
const WrappedLevel = 7
