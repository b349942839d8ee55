package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

const (
	maxWatch      = time.Hour
	maxPayload    = 64 << 10         // bytes of a payload that a watch shows
	aliveInterval = 15 * time.Second // so that proxies keep a quiet stream open
)

func (h *Handler) messageRoutes() {
	handle(h, reads("/retained", "List retained messages, sorted by topic"), h.retained)
	handle(h, reads("/retained/levels", "List one level of the tree of retained messages"), h.levels)
	handle(h, reads("/retained/count", "Count the retained messages that match a filter"),
		h.countRetained)
	deletion := changes("DELETE", "/retained", "delete retained",
		"Delete the retained messages that match a filter, on all nodes")
	deletion.long = true // there may be millions
	handle(h, deletion, h.deleteRetained)
	handle(h, changes("POST", "/publish", "publish", "Publish a message"), h.publish)
	handle(h, reads("/explain", "Say whether a message would reach a client, and why not"),
		h.explain)
	handle(h, route{
		pattern: "GET " + api.Prefix + "/trace", role: RoleRead, action: "trace", long: true, looks: tracing,
		produces: lines, summary: "Follow a client, an address or a topic filter on all nodes",
	}, h.trace)
	handle(h, route{
		pattern: "GET " + api.Prefix + "/watch", role: RoleRead, action: "watch", long: true, looks: watching,
		produces: lines, summary: "Subscribe to a topic filter with QoS 0",
	}, h.watch)
}

func (h *Handler) retained(ctx context.Context, _ *call, in api.RetainedQuery,
) (api.Page[api.Message], error) {
	p, err := h.cfg.Broker.RetainedMessagesPage(ctx,
		shoal.RetainedQuery{Filter: in.Filter, Payloads: in.Payloads}, shoal.Paging(in.Paging))
	return pageOf(p, messageOf), err
}

func (h *Handler) levels(ctx context.Context, _ *call, in api.LevelQuery,
) (api.Page[api.Level], error) {
	p, err := h.cfg.Broker.RetainedLevelsPage(ctx, in.Prefix, shoal.Paging(in.Paging))
	return pageOf(p, func(l shoal.RetainedLevel) api.Level { return api.Level(l) }), err
}

func (h *Handler) countRetained(ctx context.Context, _ *call, in api.FilterRef,
) (out api.Count, _ error) {
	for _, err := range h.cfg.Broker.RetainedMessages(ctx, shoal.RetainedQuery{Filter: in.Filter}) {
		if err != nil {
			return out, err
		}
		out.Count++
	}
	return out, nil
}

func (h *Handler) deleteRetained(ctx context.Context, _ *call, in api.FilterRef,
) (api.Count, error) {
	n, err := h.cfg.Broker.DeleteRetained(ctx, in.Filter)
	if err != nil && n > 0 {
		err = fmt.Errorf("%d messages are deleted; repeat the request for the others: %w", n, err)
	}
	return api.Count{Count: n}, err
}

func (h *Handler) publish(ctx context.Context, _ *call, in api.PublishRequest,
) (out api.Published, _ error) {
	if in.UTF8 != "" && len(in.Binary) > 0 {
		return out, badRequestf("give payload or payload_base64, not both")
	}
	if in.QoS > 2 {
		return out, badRequestf("qos is %d; it must be 0, 1 or 2", in.QoS)
	}
	if err := topics.ValidateName(in.Topic); err != nil {
		return out, badRequestf("topic: %v", err)
	}
	if in.ResponseTopic != "" {
		if err := topics.ValidateName(in.ResponseTopic); err != nil { // [MQTT-3.3.2-14]
			return out, badRequestf("response_topic: %v", err)
		}
	}
	texts := []string{in.ContentType}
	for _, u := range in.UserProperties {
		texts = append(texts, u.Name, u.Value)
	}
	if err := checkTexts("a property", texts...); err != nil {
		return out, err
	}
	if in.Retain && len(in.Data()) == 0 { // [MQTT-3.3.1-6]
		retained, err := h.cfg.Broker.Retained(in.Topic)
		out.DeletedRetained = err == nil && len(retained) > 0
	}
	return out, h.cfg.Broker.Publish(ctx, shoal.Message{
		TopicName: in.Topic, Payload: in.Data(), QoS: packets.QoS(in.QoS), Retain: in.Retain,
		Properties: packets.Properties{
			MessageExpiryInterval: optional(in.Expiry), ContentType: optional(in.ContentType),
			ResponseTopic: optional(in.ResponseTopic), CorrelationData: in.CorrelationData,
			UserProperties: each(in.UserProperties, func(u api.UserProperty) packets.UserProperty {
				return packets.UserProperty{Key: u.Name, Value: u.Value}
			}),
		},
	})
}

// checkTexts returns an error if a packet cannot have one of the texts [MQTT-1.5.4-2].
func checkTexts(what string, texts ...string) error {
	for _, text := range texts {
		if len(text) > math.MaxUint16 || strings.ContainsRune(text, 0) {
			return badRequestf("%s may have at most 65,535 bytes, and no U+0000", what)
		}
	}
	return nil
}

// optional returns a value that is absent if v is zero.
func optional[T comparable](v T) packets.Optional[T] {
	var zero T
	return packets.Optional[T]{Value: v, Set: v != zero}
}

func (h *Handler) explain(ctx context.Context, _ *call, in api.ExplainRequest,
) (api.Explanation, error) {
	r := shoal.ExplainRequest{
		ClientID: in.ClientID, Topic: in.Topic, Retain: in.Retain, PayloadSize: in.Size,
		Publisher: in.Publisher,
	}
	if in.QoS != "" {
		r.QoS = packets.Some(packets.QoS(in.QoS[0] - '0'))
	}
	e, err := h.cfg.Broker.Explain(ctx, r)
	if err != nil {
		return api.Explanation{}, err
	}
	explanation := explanationOf(e)
	explanation.Lost = lostText(e.Drops)
	explanation.Takers = h.takers(ctx, in.Topic)
	return explanation, nil
}

// lossReasons explains the reasons whose names leave open what has happened.
var lossReasons = map[shoal.DropReason]string{
	shoal.DropExpired:      "expired",
	shoal.DropSessionEnded: "discarded with an earlier session, as by Clean Start",
	shoal.DropOffline:      "published with QoS 0 while the client was offline",
}

// lostText sums up the dropped messages of a client. It is "" if there are none.
func lostText(drops []shoal.DropCount) string {
	return strings.Join(each(drops, func(d shoal.DropCount) string {
		why := cmp.Or(lossReasons[d.Reason], "dropped as "+string(d.Reason))
		return fmt.Sprintf("%d %s", d.Count, why)
	}), "; ")
}

func (h *Handler) trace(ctx context.Context, c *call, in api.TraceRequest,
) (none api.Line[api.Event], _ error) {
	address, err := parseNetwork(in.Address)
	if err != nil {
		return none, err
	}
	t, err := h.cfg.Broker.Trace(ctx, shoal.TraceOptions{
		ClientID: in.ClientID, Address: address, Filter: in.Filter, MaxEvents: in.MaxEvents,
		Duration: time.Duration(in.Seconds) * time.Second, PayloadBytes: in.PayloadBytes,
	})
	if err != nil {
		return none, err
	}
	defer func() { _ = t.Close() }() // the nodes also end it by themselves
	return none, stream(ctx, c, t.Next, func() uint64 { return 0 }, eventOf)
}

func (h *Handler) watch(ctx context.Context, c *call, in api.WatchRequest,
) (none api.Line[api.Message], _ error) {
	duration := time.Duration(in.Seconds) * time.Second
	switch err := topics.ValidateFilter(in.Filter); {
	case err != nil:
		return none, badRequestf("filter: %v", err)
	case strings.HasPrefix(in.Filter, "$share/"):
		return none, badRequestf("a watch would take messages away from the members of the " +
			"group; watch the filter without the group's name")
	case duration > maxWatch:
		return none, badRequestf("seconds is %d; it can be at most %.0f", in.Seconds,
			maxWatch.Seconds())
	case duration == 0:
		duration = maxWatch
	}
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	s, err := h.cfg.Broker.Subscribe(ctx, []string{in.Filter},
		shoal.SubscribeOptions{SkipWhenFull: true})
	if err != nil {
		return none, err
	}
	defer func() { _ = s.Close() }() // an error means that it has ended already
	return none, stream(ctx, c, s.Next, s.Skipped, func(m shoal.Message) api.Message {
		return messageOf(shoal.MessageInfo{
			TopicName: m.TopicName, QoS: m.QoS, Retain: m.Retain, Publisher: m.Publisher,
			Size: len(m.Payload), Payload: m.Payload[:min(len(m.Payload), maxPayload)],
			User: m.User, Properties: &m.Properties,
		})
	})
}

// stream sends what next returns, until that is io.EOF or ctx ends.
func stream[From, To any](ctx context.Context, c *call, next func(context.Context) (From, error),
	skipped func() uint64, convert func(From) To,
) error {
	line := api.Line[To]{Kind: api.LineStarted}
	for c.send(line) == nil && line.Kind != api.LineEnded { // an error: the client is gone
		wait, cancel := context.WithTimeout(ctx, aliveInterval)
		stop := context.AfterFunc(c.unchanged, cancel) // the next line checks the credentials
		item, err := next(wait)
		stop()
		cancel()
		switch {
		case ctx.Err() != nil || errors.Is(err, io.EOF):
			line = api.Line[To]{Kind: api.LineEnded}
		case err == nil:
			line = api.Line[To]{Kind: api.LineItem, Item: new(convert(item))}
		case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
			line = api.Line[To]{Kind: api.LineAlive}
		default:
			return err
		}
		line.Skipped = skipped()
	}
	return nil
}
