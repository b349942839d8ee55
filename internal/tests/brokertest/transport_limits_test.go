package brokertest

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// ways are the kinds of connections to a broker.
var ways = map[string]func(t *testing.T, b *shoal.Broker) (net.Conn, error){
	"TCP": func(t *testing.T, b *shoal.Broker) (net.Conn, error) {
		return new(net.Dialer).DialContext(t.Context(), "tcp", b.Addrs()[0].String())
	},
	"WebSocket": func(t *testing.T, b *shoal.Broker) (net.Conn, error) {
		return dialWebSocket(t, b.Addrs()[1].String())
	},
	"the program's HTTP server": func(t *testing.T, b *shoal.Broker) (net.Conn, error) {
		server := httptest.NewServer(b.WebSocketHandler())
		t.Cleanup(server.Close)
		return dialWebSocket(t, server.Listener.Addr().String())
	},
	"Unix": func(t *testing.T, b *shoal.Broker) (net.Conn, error) {
		return new(net.Dialer).DialContext(t.Context(), "unix", b.Addrs()[2].String())
	},
	"Dial": func(t *testing.T, b *shoal.Broker) (net.Conn, error) { return b.Dial(t.Context()) },
	"ServeConn": func(_ *testing.T, b *shoal.Broker) (net.Conn, error) {
		mine, brokers := wire.Pipe("served")
		return mine, b.ServeConn(brokers)
	},
}

func dialWebSocket(t *testing.T, addr string) (net.Conn, error) {
	return mqtttest.DialWebSocket(t.Context(), "ws://"+addr+"/mqtt",
		func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		})
}

// visitor connects to a broker in one of these ways.
type visitor struct {
	*testing.T
	b   *shoal.Broker
	way string
}

func (v *visitor) dial() *mqtttest.Client {
	conn, err := ways[v.way](v.T, v.b)
	require.NoError(v, err)
	return mqtttest.New(v.T, conn, packets.V5)
}

func (v *visitor) connect(id string) *mqtttest.Client {
	cl := v.dial()
	cl.Connect(persistent(id, true))
	return cl
}

// refused returns the reason code with which a client with that User Name is refused.
func (v *visitor) refused(id, user string) packets.ReasonCode {
	p := persistent(id, true)
	p.UserName = packets.Some(user)
	return v.dial().TryConnect(p).ReasonCode
}

// await waits until the metrics of the broker fulfil a condition.
func (v *visitor) await(holds func(m *shoal.Metrics) bool) {
	require.Eventually(v, func() bool {
		m := v.b.Metrics()
		return holds(&m)
	}, timelimit.Of(20*time.Second), 10*time.Millisecond)
}

func trySubscribe(cl *mqtttest.Client, filter string) packets.ReasonCode {
	return cl.SubscribeWith(&packets.Subscribe{
		PacketID:      cl.ID(),
		Subscriptions: []packets.Subscription{{TopicFilter: filter, QoS: 1}},
	}).ReasonCodes[0]
}

// options returns the options that set the limit, for a broker with the given listeners.
func (bound *bound) options(t *testing.T, listeners []string) []shoal.Option {
	switch l := bound.settings(listeners).(type) {
	case shoal.Limits:
		sticky := shoal.WithSharedStrategy(shoal.SharedSticky, "sticky")
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithLimits(l), sticky}
	case shoal.TotalLimits:
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithTotalLimits(l)}
	case shoal.ConnectionLimits:
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithConnectionLimits(l)}
	case shoal.RateLimits:
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithRateLimits(l)}
	case shoal.Flapping:
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithFlapping(l)}
	case shoal.ClientLimits:
		return []shoal.Option{shoal.WithAuthenticator(door{
			enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
				return &shoal.Principal{Name: c.UserName, Limits: &l}, nil
			},
		})}
	case shoal.Option:
		return []shoal.Option{shoal.WithAnonymous(), l}
	}
	require.Fail(t, "no option", "for a %T", bound.bound)
	return nil
}

func (bound *bound) settings(listeners []string) any {
	if of, byListener := bound.bound.(func([]string) any); byListener {
		return of(listeners)
	}
	return bound.bound
}

// TestBoundsHoldWhicheverWayClientsCome checks that every limit and ban applies to all kinds of
// connections.
func TestBoundsHoldWhicheverWayClientsCome(t *testing.T) {
	t.Parallel()
	for i, way := range slices.Sorted(maps.Keys(ways)) {
		for j, bound := range bounds {
			if (i+j)%4 != 0 && !longtest.Enabled(t) {
				continue // the quick test still has each bound and each way
			}
			if strings.Contains(bound.not, way) {
				continue
			}
			t.Run(bound.name+" by "+way, func(t *testing.T) {
				t.Parallel()
				urls := []string{
					"tcp://127.0.0.1:0", "ws://127.0.0.1:0",
					"unix://" + filepath.Join(t.TempDir(), "s"),
				}
				names := append([]string{"websocket-handler", "inprocess", "served-conn"}, urls...)
				b := startWith(t, append(bound.options(t, names), shoal.WithListen(urls...))...)
				bound.holds(&visitor{t, b, way})
			})
		}
	}
}

// TestEveryBoundIsTriedInEveryWay checks that there is a test for each limit, so that a new one
// cannot be forgotten.
func TestEveryBoundIsTriedInEveryWay(t *testing.T) {
	tried := make(map[string]bool)
	for _, bound := range bounds {
		v := reflect.ValueOf(bound.settings([]string{"a listener"}))
		if v.Kind() != reflect.Struct {
			continue // an option that has no fields
		}
		for i := range v.NumField() {
			if !v.Field(i).IsZero() {
				tried[v.Type().Name()+"."+v.Type().Field(i).Name] = true
			}
		}
	}
	for _, limits := range []any{
		shoal.Limits{},
		shoal.TotalLimits{},
		shoal.ConnectionLimits{},
		shoal.RateLimits{},
		shoal.ClientLimits{},
	} {
		of := reflect.TypeOf(limits)
		for i := range of.NumField() {
			name := of.Name() + "." + of.Field(i).Name
			require.True(t, tried[name], "no row of bounds sets %s", name)
		}
	}
}

// bound is a limit or a ban that must apply to every client.
type bound struct {
	name  string
	bound any // that sets it, or a func([]string) any that makes it of the listeners' names
	holds func(v *visitor)
	not   string // the ways that have no IP address, if the bound is about that
}

const withoutAddress = "Unix, Dial, ServeConn"

var (
	oneOpen    = shoal.ConnectionLimit{Open: 1}
	oneMessage = shoal.RateLimit{
		MessagesPerSecond: 0.001, MessagesBurst: 1, Action: shoal.RateRefuse,
	}
)

var bounds = slices.Concat(connectionBounds, packetBounds, sessionBounds, totalBounds,
	clientBounds())

// clientBounds returns the limits that an Authenticator can set for a client.
func clientBounds() []bound {
	all := []bound{{
		name: "rate of messages of a client", bound: shoal.ClientLimits{Rate: oneMessage},
		holds: secondMessageIsRefused,
	}, {
		name: "connections of a user", bound: shoal.ClientLimits{Connections: 1},
		holds: secondIs(packets.QuotaExceeded),
	}}
	for _, b := range slices.Concat(connectionBounds, packetBounds, sessionBounds) {
		if own := ownLimits(b.bound); own != (shoal.ClientLimits{}) {
			all = append(all, bound{name: b.name + " of a client", bound: own, holds: b.holds})
		}
	}
	return all
}

// ownLimits returns limits as ClientLimits, if those have the same fields.
func ownLimits(limits any) (own shoal.ClientLimits) {
	from, to := reflect.ValueOf(limits), reflect.ValueOf(&own).Elem()
	if from.Type() != reflect.TypeFor[shoal.Limits]() {
		return own
	}
	for i := range from.NumField() {
		if from.Field(i).IsZero() {
			continue
		}
		field := to.FieldByName(from.Type().Field(i).Name)
		if !field.IsValid() {
			return shoal.ClientLimits{}
		}
		field.Set(from.Field(i))
	}
	return own
}

// each returns the same limit for each listener.
func each[T any](listeners []string, limit T) map[string]T {
	all := make(map[string]T)
	for _, name := range listeners {
		all[name] = limit
	}
	return all
}

// secondIs checks that a second connection is refused with a code.
func secondIs(code packets.ReasonCode) func(*visitor) {
	return func(v *visitor) {
		first := persistent("first", true)
		first.UserName = packets.Some("ann")
		v.dial().Connect(first)
		require.Equal(v, code, v.refused("second", "ann"))
	}
}

// secondMessageIsRefused checks that the limit allows one message but not two.
func secondMessageIsRefused(v *visitor) {
	cl := v.connect("fast")
	require.Equal(v, packets.NoMatchingSubscribers, cl.Publish(1, "t", "m"))
	require.Equal(v, packets.QuotaExceeded, cl.Publish(1, "t", "m"))
}

var connectionBounds = []bound{
	{
		name:  "open connections",
		bound: shoal.ConnectionLimits{Broker: oneOpen}, holds: secondIs(packets.ServerBusy),
	},
	{
		name:  "open connections of a listener",
		bound: shoal.ConnectionLimits{Listener: oneOpen}, holds: secondIs(packets.ServerBusy),
	},
	{
		name: "open connections of a listener by its name",
		bound: func(listeners []string) any {
			return shoal.ConnectionLimits{Listeners: each(listeners, oneOpen)}
		},
		holds: secondIs(packets.ServerBusy),
	},
	{
		name: "open connections of an address", not: withoutAddress,
		bound: shoal.ConnectionLimits{Address: oneOpen}, holds: secondIs(packets.QuotaExceeded),
	},
	{
		name:  "open connections of a principal",
		bound: shoal.ConnectionLimits{Principal: oneOpen}, holds: secondIs(packets.QuotaExceeded),
	},
	{
		name: "rate of new connections",
		bound: shoal.ConnectionLimits{Broker: shoal.ConnectionLimit{
			PerSecond: 0.001, Burst: 1,
		}},
		holds: secondIs(packets.ConnectionRateExceeded),
	},
	{
		name:  "rate of messages",
		bound: shoal.RateLimits{Client: oneMessage}, holds: secondMessageIsRefused,
	},
	{
		name:  "rate of messages of a listener",
		bound: shoal.RateLimits{Listener: oneMessage}, holds: secondMessageIsRefused,
	},
	{
		name: "rate of messages of a listener by its name",
		bound: func(listeners []string) any {
			return shoal.RateLimits{Listeners: each(listeners, oneMessage)}
		},
		holds: secondMessageIsRefused,
	},
	{
		name:  "flapping",
		bound: shoal.Flapping{Connections: 1, Window: time.Hour, Ban: time.Hour},
		holds: func(v *visitor) {
			v.connect("flaps")
			require.Equal(v, packets.Banned, v.refused("flaps", ""))
		},
	},
	{name: "ban of a ClientID", bound: shoal.Limits{}, holds: func(v *visitor) {
		cl := v.connect("bad")
		require.NoError(v, v.b.Ban(v.Context(), shoal.Ban{ClientID: "bad"}))
		cl.ExpectDisconnect(packets.AdministrativeAction)
		require.Equal(v, packets.Banned, v.refused("bad", ""))
	}},
	{name: "ban of a principal", bound: shoal.Limits{}, holds: func(v *visitor) {
		require.NoError(v, v.b.Ban(v.Context(), shoal.Ban{Principal: "ann"}))
		require.Equal(v, packets.Banned, v.refused("c", "ann"))
	}},
	{
		name: "ban of an address", bound: shoal.Limits{}, not: withoutAddress,
		holds: func(v *visitor) {
			cl := v.connect("c")
			require.NoError(v, v.b.Ban(v.Context(), shoal.Ban{
				Address: netip.MustParsePrefix("127.0.0.0/8"),
			}))
			cl.ExpectDisconnect(packets.AdministrativeAction)
			require.Equal(v, packets.Banned, v.refused("c", ""))
		},
	},
	{name: "memory", bound: shoal.WithMemoryLimit(1), holds: func(v *visitor) {
		for v.refused("c", "") != packets.ServerBusy { // until the broker has measured
			time.Sleep(10 * time.Millisecond)
		}
	}},
	{
		name: "time to connect", bound: shoal.Limits{ConnectTimeout: 200 * time.Millisecond},
		holds: func(v *visitor) { v.dial().ExpectClosed() },
	},
	{
		name: "keep alive", bound: shoal.Limits{KeepAliveMaximum: 1},
		holds: func(v *visitor) { v.connect("silent").ExpectDisconnect(packets.KeepAliveTimeout) },
	},
}

var packetBounds = []bound{
	{
		name: "message expiry", bound: shoal.Limits{MessageExpiryMaximum: 3600},
		holds: func(v *visitor) {
			cl := v.connect("own")
			cl.Subscribe(0, "t")
			cl.Publish(0, "t", "m")
			require.InDelta(v, 3600, cl.ExpectPublish("t", "m").Properties.MessageExpiryInterval.Value, 60)
		},
	},
	{
		name: "packet size", bound: shoal.Limits{MaximumPacketSize: 1000},
		holds: func(v *visitor) {
			cl := v.connect("large")
			cl.PublishAsync(&packets.Publish{
				TopicName: "t", QoS: 1, PacketID: 1, Payload: make([]byte, 2000),
			})
			cl.ExpectDisconnect(packets.PacketTooLarge)
		},
	},
	{name: "receive maximum", bound: shoal.Limits{ReceiveMaximum: 2}, holds: func(v *visitor) {
		cl := v.connect("many")
		cl.Manual = true
		for id := range uint16(3) {
			cl.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: id + 1})
		}
		cl.Expect(packets.TypePubRec)
		cl.Expect(packets.TypePubRec)
		cl.ExpectDisconnect(packets.ReceiveMaximumExceeded)
	}},
	{name: "topic aliases", bound: shoal.Limits{TopicAliasMaximum: 1}, holds: func(v *visitor) {
		cl := v.connect("c")
		cl.Send(&packets.Publish{TopicName: "t", Properties: packets.Properties{
			TopicAlias: packets.Some(uint16(2)),
		}})
		cl.ExpectDisconnect(packets.TopicAliasInvalid)
	}},
	{
		name: "topic aliases of the broker", bound: shoal.Limits{OutboundTopicAliases: 1},
		holds: func(v *visitor) {
			cl := v.dial()
			p := persistent("c", true)
			p.Properties.TopicAliasMaximum = packets.Some(uint16(10))
			cl.Connect(p)
			cl.Subscribe(1, "#")
			for i := range 5 {
				cl.Publish(0, fmt.Sprint("t/", i), "m")
				alias, _ := mqtttest.Expect[*packets.Publish](cl).Properties.TopicAlias.Get()
				require.LessOrEqual(v, alias, uint16(1))
			}
		},
	},
	{name: "topic levels", bound: shoal.Limits{TopicLevels: 2}, holds: func(v *visitor) {
		cl := v.connect("c")
		require.Equal(v, packets.TopicNameInvalid, cl.Publish(1, "a/b/c", "m"))
		require.Equal(v, packets.TopicFilterInvalid, trySubscribe(cl, "a/b/c"))
	}},
	{name: "topic length", bound: shoal.Limits{TopicLength: 2}, holds: func(v *visitor) {
		cl := v.connect("c")
		require.Equal(v, packets.TopicNameInvalid, cl.Publish(1, "abc", "m"))
		require.Equal(v, packets.TopicFilterInvalid, trySubscribe(cl, "abc"))
	}},
	{name: "user properties", bound: shoal.Limits{UserProperties: 1}, holds: func(v *visitor) {
		require.Equal(v, packets.QuotaExceeded, v.connect("c").PublishWith(&packets.Publish{
			TopicName: "t", QoS: 1,
			Properties: packets.Properties{UserProperties: make([]packets.UserProperty, 2)},
		}))
	}},
}

// inFlight checks that the broker sends only one message before an acknowledgement.
func inFlight(v *visitor) {
	cl, pub := v.connect("slow"), v.connect("pub")
	cl.Subscribe(1, "t")
	cl.Manual = true
	for range 2 {
		pub.Publish(1, "t", "message")
	}
	first := cl.ExpectPublish("t", "message")
	cl.ExpectQuiet()
	cl.Send(&packets.PubAck{PacketID: first.PacketID})
	cl.ExpectPublish("t", "message")
}

// queue checks that some messages for a disconnected client are queued, and others are dropped.
func queue(reason shoal.DropReason) func(*visitor) {
	return func(v *visitor) {
		cl := v.connect("away")
		cl.Subscribe(1, "t")
		cl.Disconnect()
		pub := v.connect("pub")
		for i := range 5 {
			pub.Publish(1, "t", fmt.Sprint(i, strings.Repeat("x", 1000)))
		}
		require.NotZero(v, v.b.Metrics().Dropped[reason])
		require.Less(v, v.b.Metrics().Dropped[reason], uint64(5))
	}
}

// fill sends more messages to a client that does not read than fit into the buffers of the
// connection.
func fill(v *visitor, qos packets.QoS) {
	v.connect("stuck").Subscribe(qos, "t")
	pub := v.connect("pub")
	payload := strings.Repeat("x", 100_000)
	for range 200 {
		pub.Publish(qos, "t", payload)
	}
}

var sessionBounds = []bound{
	{
		name: "StickyTimeout", bound: shoal.Limits{StickyTimeout: 100 * time.Millisecond},
		holds: func(v *visitor) {
			active, standby := v.connect("active"), v.connect("standby")
			active.Manual = true
			active.Subscribe(1, "$share/sticky/t")
			standby.Subscribe(1, "$share/sticky/t")
			standby.Publish(1, "t", "job")
			require.Equal(v, "job", string(active.NextPublish().Payload))
			require.Equal(v, packets.ImplementationSpecificError, active.AwaitEnd().ReasonCode)
		},
	},
	{name: "messages in flight", bound: shoal.Limits{InFlight: 1}, holds: inFlight},
	{name: "first messages in flight", bound: shoal.Limits{InFlightMinimum: 1}, holds: inFlight},
	{name: "bytes in flight", bound: shoal.Limits{InFlightBytes: 1}, holds: inFlight},
	{
		name: "messages of a queue", bound: shoal.Limits{QueuedMessages: 3, InFlight: 1},
		holds: queue(shoal.DropQueueFull),
	},
	{
		name:  "bytes of a queue",
		bound: shoal.Limits{QueuedBytes: 4000, MaximumPacketSize: 4000},
		holds: queue(shoal.DropQueueFull),
	},
	{
		name: "the oldest message of a full queue is dropped",
		bound: shoal.Limits{
			QueuedMessages: 1, InFlight: 1, WhenFull: shoal.QueueDropOldest, ClientQueuesOnly: true,
		},
		holds: func(v *visitor) {
			queue(shoal.DropQueueFull)(v)
			cl := v.dial()
			cl.Connect(persistent("away", false))
			cl.ExpectPublish("t", "4"+strings.Repeat("x", 1000))
		},
	},
	{
		name: "a burst of QoS 0", bound: shoal.Limits{BurstBytes: 1},
		holds: func(v *visitor) {
			fill(v, 0)
			v.await(func(m *shoal.Metrics) bool { return m.Dropped[shoal.DropSlowConsumer] > 0 })
		},
	},
	{
		name: "QoS 0 for a client that does not read",
		bound: shoal.Limits{
			QoS0Bytes: 200_000, OutboxBytes: 100_000,
		},
		holds: func(v *visitor) {
			fill(v, 0)
			v.await(func(m *shoal.Metrics) bool { return m.Dropped[shoal.DropSlowConsumer] > 0 })
		},
	},
	{
		name:  "time for which QoS 0 waits",
		bound: shoal.Limits{QoS0Wait: time.Nanosecond, QoS0Bytes: 1 << 30, OutboxBytes: 100_000},
		holds: func(v *visitor) {
			fill(v, 0)
			v.await(func(m *shoal.Metrics) bool { return m.Dropped[shoal.DropSlowConsumer] > 0 })
		},
	},
	{
		name:  "time without reading",
		bound: shoal.Limits{WriteTimeout: 3 * time.Second, InFlightMinimum: 200},
		holds: func(v *visitor) {
			fill(v, 1)
			v.await(func(m *shoal.Metrics) bool { return m.SessionsOffline > 0 })
		},
	},
	{
		name: "session expiry", bound: shoal.Limits{SessionExpiryMaximum: 5},
		holds: func(v *visitor) {
			ack := v.dial().Connect(persistent("c", true))
			require.Equal(v, packets.Some(uint32(5)), ack.Properties.SessionExpiryInterval)
		},
	},
	{
		name: "subscriptions of a session", bound: shoal.Limits{Subscriptions: 1},
		holds: func(v *visitor) {
			cl := v.connect("c")
			cl.Subscribe(0, "a")
			require.Equal(v, packets.QuotaExceeded, trySubscribe(cl, "b"))
		},
	},
}

// totals has a TotalLimits for each field, for the broker and for each tenant.
var totals = []struct {
	name  string
	limit shoal.TotalLimits
	holds func(v *visitor)
}{
	{"sessions", shoal.TotalLimits{Sessions: 1}, secondIs(packets.QuotaExceeded)},
	{"subscriptions", shoal.TotalLimits{Subscriptions: 1}, func(v *visitor) {
		v.connect("one").Subscribe(0, "a")
		require.Equal(v, packets.QuotaExceeded, trySubscribe(v.connect("two"), "b"))
	}},
	{"queued bytes", shoal.TotalLimits{QueuedBytes: 4000}, queue(shoal.DropBrokerFull)},
	{"retained messages", shoal.TotalLimits{RetainedMessages: 1}, secondRetainedIsRefused},
	{"retained bytes", shoal.TotalLimits{RetainedBytes: 1500}, secondRetainedIsRefused},
}

func secondRetainedIsRefused(v *visitor) {
	cl := v.connect("c")
	retain := func(topic string) packets.ReasonCode {
		return cl.PublishWith(&packets.Publish{
			TopicName: topic, QoS: 1, Retain: true, Payload: make([]byte, 1000),
		})
	}
	require.Equal(v, packets.NoMatchingSubscribers, retain("a"))
	require.Equal(v, packets.QuotaExceeded, retain("b"))
}

var totalBounds = func() (all []bound) {
	for _, t := range totals {
		all = append(all, bound{name: t.name + " in total", bound: t.limit, holds: t.holds})
	}
	return all
}()
