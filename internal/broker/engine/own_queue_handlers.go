package engine

import (
	"context"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/ownqueue"
)

// The handler of a shoal.WithSubscription may have to publish before its message leaves the queue.
// If a limit that this queue has filled refused the handler, the queue would never drain. So the
// limit of a tenant does not refuse a handler, and full queues and the limit of the backlog have a
// reserve for handlers. That holds for all queues, because two handlers may publish to each other.

type handlerKey struct{}

// ForHandler returns the context for a handler, by which Publish recognises it.
func (b *Broker) ForHandler(ctx context.Context) context.Context {
	return context.WithValue(b.WithPublic(ctx), handlerKey{}, true)
}

// AssumeHandler lets all messages of the program count as those of a handler, until end is called.
// It is for a handler that does not pass its context to Publish.
func (b *Broker) AssumeHandler() (end func()) {
	b.own.assumedHandlers.Add(1)
	return func() { b.own.assumedHandlers.Add(-1) }
}

func (b *Broker) isByHandler(ctx context.Context, publisher string) bool {
	return !strings.HasPrefix(publisher, ownqueue.BridgePrefix) &&
		(ctx.Value(handlerKey{}) != nil || b.own.assumedHandlers.Load() > 0)
}
