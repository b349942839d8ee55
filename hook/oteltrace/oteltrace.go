package oteltrace

import (
	"context"
	"slices"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// Hook records spans. Create one with [New], and pass it to shoal.WithHook.
type Hook struct{ tracer trace.Tracer }

// New returns a Hook that gets its tracer from provider.
func New(provider trace.TracerProvider) *Hook {
	return &Hook{provider.Tracer("github.com/shoalmq/shoal/hook/oteltrace")}
}

// InterceptPublish records the span receive, and makes it the parent of what subscribers do.
func (h *Hook) InterceptPublish(ctx context.Context, e *shoal.PublishEvent) error {
	ctx, ok := h.record(ctx, "receive", trace.SpanKindConsumer, e.Client.ClientID, &e.Message)
	if ok {
		list := userProperties(slices.Clone(e.Message.Properties.UserProperties))
		propagation.TraceContext{}.Inject(ctx, &list)
		e.Message.Properties.UserProperties = list
	}
	return nil
}

// InterceptDeliver records the span send.
func (h *Hook) InterceptDeliver(ctx context.Context, e *shoal.DeliverEvent) error {
	h.record(ctx, "send", trace.SpanKindProducer, e.ClientID, &e.Message)
	return nil
}

// MessageAcknowledged records the span settle.
func (h *Hook) MessageAcknowledged(e shoal.AcknowledgedEvent) {
	h.record(context.Background(), "settle", trace.SpanKindInternal, e.Client.ClientID, &e.Message)
}

// record records a span if the message belongs to a trace, and returns the context of the span. Its
// name has no topic, because there may be millions of topics.
func (h *Hook) record(ctx context.Context, name string, kind trace.SpanKind, clientID string,
	m *shoal.Message,
) (context.Context, bool) {
	list := userProperties(m.Properties.UserProperties)
	parent := trace.SpanContextFromContext(
		propagation.TraceContext{}.Extract(context.Background(), &list))
	if !parent.IsValid() {
		return ctx, false
	}
	ctx, span := h.tracer.Start(trace.ContextWithRemoteSpanContext(ctx, parent), name,
		trace.WithSpanKind(kind), trace.WithAttributes(
			attribute.String("messaging.system", "mqtt"),
			attribute.String("messaging.operation.name", name),
			attribute.String("messaging.destination.name", m.TopicName),
			attribute.String("messaging.client.id", clientID),
			attribute.Int("messaging.message.body.size", len(m.Payload)),
			attribute.Int("messaging.mqtt.qos", int(m.QoS)),
		))
	span.End()
	return ctx, true
}

// userProperties implements propagation.TextMapCarrier.
type userProperties []packets.UserProperty

func (u *userProperties) index(key string) int {
	return slices.IndexFunc(*u, func(p packets.UserProperty) bool { return p.Key == key })
}

func (u *userProperties) Get(key string) string {
	if i := u.index(key); i >= 0 {
		return (*u)[i].Value
	}
	return ""
}

// Set keeps the order of the properties [MQTT-3.3.2-18].
func (u *userProperties) Set(key, value string) {
	if i := u.index(key); i >= 0 {
		(*u)[i].Value = value
		return
	}
	*u = append(*u, packets.UserProperty{Key: key, Value: value})
}

func (u *userProperties) Keys() (keys []string) {
	for _, p := range *u {
		keys = append(keys, p.Key)
	}
	return keys
}
