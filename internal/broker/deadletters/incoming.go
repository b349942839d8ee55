package deadletters

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// StoreIncoming stores a letter for a message from the other system, and calls then with the
// result, on any goroutine. It works on any node, because a bridge may receive where it stands by.
// The Store of the active bridge applies the limit of bytes, and sends the letter again.
func StoreIncoming(ctx context.Context, b *engine.Broker, cfg Config, m *engine.Message,
	why Refusal, then func(error),
) {
	cfg.Spread = true // an existing session stays on its node
	k := &Store{cfg: cfg, b: b, id: SessionID(cfg.Bridge)}
	if err := k.attach(ctx, true); err != nil {
		then(err)
		return
	}
	why.Reason = Shorten(why.Reason)
	now := b.Nano()
	l := &Letter{Refusal: why, At: now, Arrived: b.Clock().Wall(), Message: &core.Message{
		ID:        core.ID{Origin: rand.Uint64(), Number: 1},
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Publisher: cfg.ClientID, Properties: core.ForwardedProperties(&m.Properties),
	}}
	if seconds, ok := m.Properties.MessageExpiryInterval.Get(); ok {
		l.Message.Expires = now + int64(seconds)*int64(time.Second)
	}
	b.Requeue(ctx, cfg.ClientID, k.messageOf(l), func(err error) {
		if err == nil && why.Retry == RetryNever {
			k.drop(l, metrics.DropRefused)
		}
		then(err)
	})
}
