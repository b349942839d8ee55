package backpressure

import "context"

type withoutWaitingKey struct{}

// WithoutWaiting returns a context with which a message of the application or of a bridge is refused
// at once if there is no space for it, instead of waiting in a line.
func WithoutWaiting(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutWaitingKey{}, true)
}

// MayWait reports whether ctx does not come from WithoutWaiting.
func MayWait(ctx context.Context) bool { return ctx.Value(withoutWaitingKey{}) == nil }
