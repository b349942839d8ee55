package webhook

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/filterlist"
)

// Bridge implements [shoal.Bridge]. Create one with [New].
type Bridge struct {
	cfg       Config
	concerned filterlist.Selection // by cfg.Events.Filters
	host      atomic.Pointer[shoal.BridgeHost]
}

var (
	_ shoal.Bridge                 = (*Bridge)(nil)
	_ shoal.ConnectObserver        = (*Bridge)(nil)
	_ shoal.DisconnectObserver     = (*Bridge)(nil)
	_ shoal.SubscriptionObserver   = (*Bridge)(nil)
	_ shoal.UnsubscriptionObserver = (*Bridge)(nil)
	_ shoal.SessionObserver        = (*Bridge)(nil)
)

// New creates a bridge. It does no I/O. If cfg is invalid, [shoal.New] returns the error.
func New(cfg Config) *Bridge {
	cfg.Filters, cfg.Header = slices.Clone(cfg.Filters), cfg.Header.Clone()
	cfg.Events.Kinds = slices.Clone(cfg.Events.Kinds)
	cfg.Events.Filters = slices.Clone(cfg.Events.Filters)
	cfg.Events.Deliveries = slices.Clone(cfg.Events.Deliveries)
	cfg.setDefaults()
	return &Bridge{cfg: cfg, concerned: filterlist.NewSelection(cfg.Events.Filters)}
}

// Name implements shoal.Bridge.
func (b *Bridge) Name() string { return b.cfg.Name }

// Validate returns an error if the configuration is invalid. shoal.New calls it.
func (b *Bridge) Validate() error { return b.cfg.validate() }

// Bind implements shoal.Bridge.
func (b *Bridge) Bind(h *shoal.BridgeHost) { b.host.Store(h) }

// eventTopic is the topic of the bridge on which events wait.
const eventTopic = "event"

// wanted reports whether events of a kind are sent. It returns no host before the broker has
// started, when there are no clients yet.
func (b *Bridge) wanted(kind string) (*shoal.BridgeHost, bool) {
	h := b.host.Load()
	return h, h != nil && slices.Contains(b.cfg.Events.Kinds, kind)
}

// emit adds an event to the bridge's session. The bridge sends it later.
func emit(h *shoal.BridgeHost, e *document.Event) {
	payload, err := json.Marshal(e)
	if err != nil {
		h.Logger().Error("an event cannot be encoded", "error", err)
		return
	}
	h.PublishEvent(shoal.Message{TopicName: h.Topic(eventTopic), Payload: payload})
}

// Connected implements shoal.ConnectObserver.
func (b *Bridge) Connected(ev shoal.ConnectedEvent) {
	if h, ok := b.wanted(document.KindConnected); ok {
		emit(h, document.OfConnected(h.Node(), &ev))
	}
}

// Disconnected implements shoal.DisconnectObserver.
func (b *Bridge) Disconnected(ev shoal.DisconnectedEvent) {
	if h, ok := b.wanted(document.KindDisconnected); ok {
		emit(h, document.OfDisconnected(h.Node(), &ev))
	}
}

// Subscribed implements shoal.SubscriptionObserver. All subscriptions of a SUBSCRIBE become one
// event.
func (b *Bridge) Subscribed(ev shoal.SubscribedEvent) {
	h, ok := b.wanted(document.KindSubscribed)
	if !ok || ev.Index > 0 {
		return
	}
	if subs := b.concerned.Subscriptions(ev.Together); len(subs) > 0 {
		emit(h, document.OfSubscribed(h.Node(), &ev.Client, subs))
	}
}

// Unsubscribed implements shoal.UnsubscriptionObserver. All filters of an UNSUBSCRIBE become
// one event.
func (b *Bridge) Unsubscribed(ev shoal.UnsubscribedEvent) {
	h, ok := b.wanted(document.KindUnsubscribed)
	if !ok || ev.Index > 0 {
		return
	}
	if filters := b.concerned.Filters(ev.Together); len(filters) > 0 {
		emit(h, document.OfUnsubscribed(h.Node(), &ev.Client, filters))
	}
}

// SessionEnded implements shoal.SessionObserver.
func (b *Bridge) SessionEnded(clientID string) {
	if h, ok := b.wanted(document.KindSessionEnded); ok {
		emit(h, document.OfSessionEnded(h.Node(), clientID))
	}
}

// OptionalHooks implements shoal.OptionalHooks, for Events.Deliveries.
func (b *Bridge) OptionalHooks() []any {
	events := &delivery.Events{Filters: b.cfg.Events.Deliveries, Host: b.host.Load, Emit: emit}
	return events.Hooks()
}

// Run implements shoal.Bridge.
func (b *Bridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	filters := slices.Clone(b.cfg.Filters)
	if !b.cfg.Events.isEmpty() {
		filters = append(filters, h.Topic(eventTopic))
	}
	options := shoal.BridgeSubscription{
		Filters: filters, QoS: b.cfg.QoS, Buffer: b.cfg.Buffer, BufferBytes: b.cfg.BufferBytes,
		RetainAsPublished: true, Spread: b.cfg.Spread, Inbox: true,
	}
	sub, err := h.Subscribe(ctx, options)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	s := newSender(&b.cfg, h)
	defer s.close()
	return delivery.Run(ctx, sub, s, delivery.Config{
		Host: h, Subscription: options, DeadLetterTopic: delivery.LetterTopic(b.cfg.Name),
		Batch: b.cfg.Batch, BatchBytes: b.cfg.BatchBytes, Linger: b.cfg.Linger,
		Timeout: b.cfg.Timeout, FirstPause: b.cfg.RetryFirst, LongestPause: b.cfg.RetryLongest,
		Away: "the webhook's server does not accept requests; the bridge keeps trying, and messages wait in its session",
		Back: "the webhook's server accepts requests again",
	})
}
