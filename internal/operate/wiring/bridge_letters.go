package wiring

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
)

// SetAside keeps a message that the bridge has received through d as a dead letter.
func (h *BridgeHost) SetAside(m engine.Message, d *inproc.Delivery, why deadletters.Refusal) {
	store := h.deadLetterStore()
	if store == nil || !d.IsFrom(store.Subscription()) {
		d.Hold() // its subscription has ended, and the next one gets the message again
		return
	}
	why.Reason = redact.For(h.log.Handler(), why.Reason)
	if store.Add(&m, d, why) {
		h.countLetter(why.Reason)
	}
}

// SetAsideIncoming keeps a message from the other system as a dead letter.
func (h *BridgeHost) SetAsideIncoming(ctx context.Context, m engine.Message,
	why deadletters.Refusal,
	then func(error),
) {
	cfg := deadletters.Config{Bridge: h.name, ClientID: h.id, Log: h.log}
	cfg.Age = h.set.app.cfg.DeadLetters.Age
	why.Reason = redact.For(h.log.Handler(), why.Reason)
	deadletters.StoreIncoming(ctx, h.b, cfg, &m, why, func(err error) {
		if err == nil {
			h.countLetter(why.Reason)
		}
		h.callBack(then, err)
	})
}

func (h *BridgeHost) countLetter(reason string) {
	delivered := h.delivered.Load()
	if store := h.deadLetterStore(); store != nil {
		delivered += store.Subscription().Delivered()
	}
	h.setAside.Add(1)
	h.letters.Add(time.Now(), reason, delivered)
}

// deadLetterStore returns nil unless the bridge has a subscription.
func (h *BridgeHost) deadLetterStore() *deadletters.Store {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.store
}
