package brokertest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// hoard keeps every value that the broker gives it, with a description of the value at that time.
type hoard struct {
	mu     sync.Mutex
	values map[string][]keptValue // by the method or function that got them
}

type keptValue struct {
	value any
	was   string
}

func (h *hoard) keep(kind string, value any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.values == nil {
		h.values = make(map[string][]keptValue)
	}
	h.values[kind] = append(h.values[kind], keptValue{value, contentOf(reflect.ValueOf(value))})
}

func (h *hoard) kinds() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Collect(maps.Keys(h.values))
}

// requireUnchanged reports the first changed value of each kind.
func (h *hoard) requireUnchanged(t *testing.T) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	for kind, list := range h.values {
		for _, kept := range list {
			if is := contentOf(reflect.ValueOf(kept.value)); is != kept.was {
				t.Errorf("a value of %s has changed\nwas %.700s\nis  %.700s", kind, kept.was, is)
				break
			}
		}
	}
}

// contentOf describes all that an application can reach through exported fields.
func contentOf(v reflect.Value) string {
	var parts []string
	switch v.Kind() {
	case reflect.Invalid, reflect.Func, reflect.Chan:
	case reflect.Pointer, reflect.Interface:
		return contentOf(v.Elem())
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() && !value.IsZero() {
				parts = append(parts, field.Name+":"+contentOf(value))
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return string(v.Bytes())
		}
		for i := range v.Len() {
			parts = append(parts, contentOf(v.Index(i)))
		}
	default:
		return fmt.Sprint(v)
	}
	return "{" + strings.Join(parts, " ") + "}"
}

// hoardingHook has all hooks that do not get a message while it is being published.
type hoardingHook struct{ *hoard }

func (h hoardingHook) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error {
	h.keep("InterceptConnect", e)
	return nil
}

func (h hoardingHook) InterceptSubscribe(_ context.Context, e *shoal.SubscribeEvent) error {
	h.keep("InterceptSubscribe", e)
	return nil
}

func (h hoardingHook) InterceptDeliver(_ context.Context, e *shoal.DeliverEvent) error {
	h.keep("InterceptDeliver", e)
	return nil
}

func (h hoardingHook) InterceptWill(_ context.Context, e *shoal.PublishEvent) error {
	h.keep("InterceptWill", e)
	return nil
}

func (h hoardingHook) Connected(e shoal.ConnectedEvent)       { h.keep("Connected", e) }
func (h hoardingHook) Disconnected(e shoal.DisconnectedEvent) { h.keep("Disconnected", e) }
func (h hoardingHook) Subscribed(e shoal.SubscribedEvent)     { h.keep("Subscribed", e) }
func (h hoardingHook) Unsubscribed(e shoal.UnsubscribedEvent) { h.keep("Unsubscribed", e) }
func (h hoardingHook) SessionEnded(clientID string)           { h.keep("SessionEnded", clientID) }
func (h hoardingHook) MessageDropped(e shoal.DroppedEvent)    { h.keep("MessageDropped", e) }
func (h hoardingHook) WillPublished(e shoal.WillEvent)        { h.keep("WillPublished", e) }
func (h hoardingHook) RetainedChanged(e shoal.RetainedEvent)  { h.keep("RetainedChanged", e) }

func (h hoardingHook) MessageAcknowledged(e shoal.AcknowledgedEvent) {
	h.keep("MessageAcknowledged", e)
}

// hoardingAuth accepts all clients, and all topics except those below "denied".
type hoardingAuth struct{ *hoard }

func (h hoardingAuth) Authenticate(_ context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	h.keep("Authenticate", c)
	return &shoal.Principal{Name: c.UserName}, nil
}

func (h hoardingAuth) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	h.keep("Authorize", r)
	if strings.HasPrefix(r.Topic, "denied/") {
		return errRefused
	}
	return nil
}

func (hoardingAuth) AuthenticationMethods() []string { return []string{"turns"} }

func (h hoardingAuth) BeginAuthentication(_ context.Context, c *shoal.Credentials, method string,
) (shoal.AuthenticationExchange, error) {
	h.keep("BeginAuthentication", []any{c, method})
	return h, nil
}

func (h hoardingAuth) Step(_ context.Context, data []byte) (shoal.AuthenticationStep, error) {
	h.keep("Step", data)
	return shoal.AuthenticationStep{Done: string(data) == "last"}, nil
}

// hoardingBridge keeps the messages of its queue, and the retained ones.
type hoardingBridge struct{ *hoard }

func (hoardingBridge) Name() string           { return "hoard" }
func (hoardingBridge) Bind(*shoal.BridgeHost) {}

func (h hoardingBridge) Run(ctx context.Context, host *shoal.BridgeHost) error {
	sub, err := host.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t/#"}, QoS: 1})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		h.keep("Bridge", m)
		retained, _ := host.Retained(m.TopicName)
		h.keep("BridgeHost.Retained", retained)
		m.Acknowledge()
	})
}

// laterOptions returns all that gets a message only after its routing, or gets no message.
func (h *hoard) laterOptions() []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(hoardingAuth{h}), shoal.WithHook(hoardingHook{h}),
		shoal.WithStorage(memory.New()), shoal.WithBridge(hoardingBridge{h}),
		shoal.WithSubscription("one", []string{"t/#"},
			func(_ context.Context, m shoal.Message) error {
				h.keep("WithSubscription", m)
				return nil
			}),
		shoal.WithBatchSubscription("batch", []string{"t/#"},
			func(_ context.Context, batch []shoal.Message) error {
				h.keep("WithBatchSubscription", batch)
				return nil
			}),
	}
}

var laterKinds = []string{
	"Authenticate", "Authorize", "BeginAuthentication", "Step", "InterceptConnect",
	"InterceptSubscribe", "InterceptDeliver", "InterceptWill", "Connected", "Disconnected",
	"Subscribed", "Unsubscribed", "SessionEnded", "MessageDropped", "WillPublished",
	"RetainedChanged", "MessageAcknowledged", "Bridge", "BridgeHost.Retained", "WithSubscription",
	"WithBatchSubscription", "Subscribe",
}

// earlyOptions returns, by kind, all that gets a message while it is being published. Each runs in
// a broker of its own, because the copy that is made for one would hide a fault of the others.
func (h *hoard) earlyOptions() map[string]shoal.Option {
	return map[string]shoal.Option{
		"Authorize": shoal.WithConnectionLog(), // none of them
		"InterceptPublish": shoal.WithHook(onPublish(func(e *shoal.PublishEvent) error {
			h.keep("InterceptPublish", e)
			return nil
		})),
		"Published": shoal.WithHook(onPublished(func(e shoal.PublishedEvent) {
			h.keep("Published", e)
		})),
		"WithUserProperties": shoal.WithUserProperties([]string{"t/#"},
			func(m shoal.Message) []packets.UserProperty {
				h.keep("WithUserProperties", m)
				return []packets.UserProperty{{Key: "added", Value: m.TopicName}}
			}),
		"WithPublishHandler": shoal.WithPublishHandler("$later",
			func(_ context.Context, argument string, e *shoal.PublishEvent) error {
				h.keep("WithPublishHandler", []any{argument, e})
				return nil
			}),
	}
}

// propertiesFor returns all properties that refer to memory, with a text that differs each time.
func propertiesFor(text string) packets.Properties {
	return packets.Properties{
		ContentType: packets.Some("type " + text), ResponseTopic: packets.Some("answer/" + text),
		CorrelationData: []byte("correlation " + text),
		UserProperties:  []packets.UserProperty{{Key: "key " + text, Value: "value " + text}},
	}
}

// actAsClient sends each kind of packet that the application gets to see.
func actAsClient(t *testing.T, c *mqtttest.Client, name string, isEnhanced bool) {
	t.Helper()
	user := propertiesFor(name).UserProperties
	p := &packets.Connect{
		ClientID: name, CleanStart: true, UserName: packets.Some("user " + name),
		Password: []byte("password " + name), Properties: packets.Properties{UserProperties: user},
		Will: &packets.Will{
			TopicName: "t/will/" + name, Payload: []byte(name), Properties: propertiesFor(name),
		},
	}
	if isEnhanced {
		p.Properties = authData("first " + name)
		p.ProtocolVersion = packets.V5
		c.Send(p)
		c.Expect(packets.TypeAuth)
		c.Send(auth(packets.ContinueAuthentication, "last"))
		c.Expect(packets.TypeConnAck)
	} else {
		c.Connect(p)
	}
	c.SubscribeWith(&packets.Subscribe{
		Subscriptions: []packets.Subscription{{TopicFilter: "t/" + name + "/#", QoS: 2}},
		Properties:    packets.Properties{UserProperties: user},
	})
	for i, size := range []int{1, 1, 1, 50, 500, 5000} {
		text := fmt.Sprint(name, "/", i)
		payload := strings.Repeat(text, size)
		for _, first := range []string{"denied/", "$later/" + name + "/t/", "t/"} {
			c.PublishWith(&packets.Publish{
				TopicName: first + text, Payload: []byte(payload), QoS: packets.QoS(i % 3),
				Retain: i%2 == 0, Properties: propertiesFor(first + text),
			})
		}
		c.ExpectPublish("t/"+text, payload)
	}
	c.Unsubscribe("t/" + name + "/#")
	c.DisconnectWith(&packets.Disconnect{ReasonCode: packets.DisconnectWithWillMessage})
}

// actAsApplication publishes in each way, and then reuses the slices, as it may.
func actAsApplication(t *testing.T, b *shoal.Broker) {
	t.Helper()
	for _, topic := range []string{"t/application", "$later/argument/t/application"} {
		for _, isBatch := range []bool{false, true} {
			m := shoal.Message{
				TopicName: topic, Payload: []byte("own"), QoS: 1, Retain: true,
				Properties: propertiesFor("own"),
			}
			if isBatch {
				require.NoError(t, errors.Join(b.PublishBatch(t.Context(), []shoal.Message{m})...))
			} else {
				require.NoError(t, b.Publish(t.Context(), m))
			}
			clear(m.Payload)
			clear(m.Properties.CorrelationData)
			clear(m.Properties.UserProperties)
		}
	}
}

// The application may keep whatever the broker gives it.
func TestKeptValuesNeverChange(t *testing.T) {
	onAllTransports(t, func(t *testing.T, transport string) {
		for kind := range new(hoard).earlyOptions() {
			h := new(hoard)
			r := reach(t, transport, append(h.laterOptions(), h.earlyOptions()[kind])...)
			sub, err := r.b.Subscribe(t.Context(), []string{"t/#"}, shoal.SubscribeOptions{QoS: 1})
			require.NoError(t, err)
			var reader sync.WaitGroup
			reader.Go(func() {
				_ = sub.Each(t.Context(), func(m shoal.Message) { h.keep("Subscribe", m) })
			})

			actAsClient(t, r.open(t).Client, "ann", false)
			actAsApplication(t, r.b)
			actAsClient(t, r.open(t).Client, "bob", true)
			actAsClient(t, dial(t, r.b, packets.V5), "eve", false)

			require.EventuallyWithT(t, func(t *assert.CollectT) {
				require.Subset(t, h.kinds(), append(slices.Clone(laterKinds), kind))
			}, timelimit.Of(10*time.Second), time.Millisecond)
			require.NoError(t, sub.Close())
			reader.Wait()
			h.requireUnchanged(t)
		}
	})
}
