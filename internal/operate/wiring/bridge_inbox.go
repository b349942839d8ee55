package wiring

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Forward publishes a message that the bridge has received through d to the inbox of another one.
func (h *BridgeHost) Forward(ctx context.Context, to, key string, m engine.Message,
	d *inproc.Delivery,
	then func(error),
) error {
	if d == nil {
		return errs.Invalidf("shoal: Forward: the message must come from the bridge's subscription")
	}
	if err := topics.ValidateName(m.TopicName); err != nil {
		return &errs.Error{ReasonCode: packets.TopicNameInvalid, Err: err}
	}
	if err := h.set.awaitInbox(ctx, to); err != nil {
		return err
	}
	return h.Publish(ctx, inproc.Wrap(m, d.Derive(key), inboxOf(to)), then)
}

// inboxOf returns the topic on which a bridge gets the messages of Forward.
func inboxOf(bridge string) string { return naming.BridgePrefix + bridge + inboxSuffix }

const inboxSuffix = "/$inbox"

// UnwrapBridge implements engine.Config.Unwrap.
func UnwrapBridge(topic string, payload []byte) (innerTopic, publisher string) {
	switch {
	case strings.HasPrefix(topic, naming.DeadLettersPrefix):
		return deadletters.Peek(payload)
	case strings.HasSuffix(topic, inboxSuffix):
		return inproc.Peek(payload)
	}
	return "", ""
}

// A bridge has inboxPatience to call Subscribe, before awaitInbox takes it for one without an
// inbox.
const (
	inboxPatience = 30 * time.Second
	inboxInterval = 20 * time.Millisecond
)

// awaitInbox returns when a message to the inbox of a bridge would reach its session. That session
// also exists while the bridge is being replaced.
func (bs *Bridges) awaitInbox(ctx context.Context, name string) error {
	spread := BridgeSubscription{Inbox: true, Spread: true}
	for !inproc.IsSubscribed(bs.b, inboxOf(name), spread.filters(name, nil)[0]) {
		h := bs.find(name)
		refusal := &errs.Error{ReasonCode: packets.TopicNameInvalid}
		if h == nil {
			refusal.Reason = fmt.Sprintf("there is no bridge %q", name)
			return refusal
		}
		if s := h.asked.Load(); s != nil && !s.Inbox ||
			s == nil && time.Since(h.created) > inboxPatience {
			refusal.Reason = fmt.Sprintf("the bridge %q takes no messages from other bridges", name)
			return refusal
		}
		if !syncx.Sleep(ctx, inboxInterval) {
			return ctx.Err()
		}
	}
	return nil
}
