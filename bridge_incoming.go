package shoal

import (
	"cmp"
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
)

// SetAsideIncoming keeps a message from the other system as a dead letter, because the broker does
// not accept it. It calls then when the letter is stored, or with an error if it is not. then is
// called on any goroutine and must not block. The caller must limit how many are outstanding.
//
// It works on all nodes, but the bridge must have a subscription on one of them, which needs no
// filters. A letter that is sent again comes from that subscription. The bridge recognises it by the
// Key in [Message.Refusal], and publishes it.
func (h *BridgeHost) SetAsideIncoming(ctx context.Context, m Message, why Refusal, then func(error)) {
	cfg := deadletters.Config{Bridge: h.name, ClientID: h.id, Log: h.log}
	cfg.Age = cmp.Or(h.b.cfg.deadLetters.Age, deadletters.DefaultAge)
	refusal := deadletters.Refusal{
		Reason: redact.For(h.log.Handler(), why.Reason),
		Rule:   why.Rule, Key: why.Key, Retry: deadletters.Retry(why.Retry),
	}
	deadletters.StoreIncoming(ctx, h.b.engine, cfg, new(m.toEngine()), refusal, func(err error) {
		if err == nil {
			h.setAside.Add(1)
			h.letters.Add(time.Now(), refusal.Reason, h.deliveredSoFar())
		}
		then(publicError(err))
	})
}

// deliveredSoFar returns the value of BridgeStatus.Delivered.
func (h *BridgeHost) deliveredSoFar() uint64 {
	n := h.delivered.Load()
	if keeper := h.keeper(); keeper != nil {
		n += keeper.Subscription().Delivered()
	}
	return n
}

// SetLag reports how many messages wait for the bridge in the other system, for [BridgeStatus].
func (h *BridgeHost) SetLag(messages int64) { h.lag.Store(messages) }
