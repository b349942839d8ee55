package pace

import (
	"context"
	"math"
	"time"
)

// defaultWait is how long the application or a bridge waits for space if its context has no
// deadline.
const defaultWait = 5 * time.Second

type maxWaitKey struct{}

// WithMaxWait returns a context with which a message of the application or of a bridge waits in a
// line for no longer than d. Unlike a deadline, d does not limit the wait for the store.
func WithMaxWait(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, maxWaitKey{}, d)
}

// WithoutWaiting returns a context with which a message is refused at once if there is no space.
func WithoutWaiting(ctx context.Context) context.Context { return WithMaxWait(ctx, 0) }

// MaxWait returns how long a message may wait for space, unless ctx ends before.
func MaxWait(ctx context.Context) time.Duration {
	if d, ok := ctx.Value(maxWaitKey{}).(time.Duration); ok {
		return d
	}
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return math.MaxInt64
	}
	return defaultWait
}
