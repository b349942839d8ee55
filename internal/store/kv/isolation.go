package kv

import (
	"context"
	"errors"
	"time"
)

// RefuseIsolated lets one commit refuse a primary that has just lost all its replicas. Such a
// primary may be on the small side of a partition, while a replica has taken over on the other
// side. All that it confirms is then discarded when the partition ends.
//
// The request is a value of the commit's context. So it passes through a program's own wrapper of
// a store, and a store without replicas need not know it.

// IsolationLimit is how long a primary counts as isolated. After that, its replicas count as gone
// permanently.
const IsolationLimit = 5 * time.Minute

// ErrIsolated is the result of a commit that has refused an isolated primary, and has written
// nothing.
var ErrIsolated = errors.New("the primary has lost all its replicas")

type refuseKey struct{}

// RefuseIsolated returns the context for a commit that must not go to an isolated primary.
func RefuseIsolated(ctx context.Context) context.Context {
	return context.WithValue(ctx, refuseKey{}, true)
}

// RefusesIsolated reports whether ctx comes from RefuseIsolated.
func RefusesIsolated(ctx context.Context) bool { return ctx.Value(refuseKey{}) != nil }
