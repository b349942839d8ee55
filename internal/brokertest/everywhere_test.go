package brokertest

import (
	"context"
	"net"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/listen"
	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/internal/pipe"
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
		mine, brokers := pipe.New("served")
		return mine, b.ServeConn(brokers)
	},
}

func dialWebSocket(t *testing.T, addr string) (net.Conn, error) {
	return listen.DialWebSocket(t.Context(), "ws://"+addr+"/mqtt",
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
	cl.Connect(lasting(id, true))
	return cl
}

// refused returns the reason code with which a client with that User Name is refused.
func (v *visitor) refused(id, user string) packets.ReasonCode {
	p := lasting(id, true)
	p.UserName = packets.Some(user)
	return v.dial().TryConnect(p).ReasonCode
}

// await waits until the metrics of the broker fulfil a condition.
func (v *visitor) await(holds func(m *shoal.Metrics) bool) {
	require.Eventually(v, func() bool {
		m := v.b.Metrics()
		return holds(&m)
	}, 20*time.Second, 10*time.Millisecond)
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
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithLimits(l)}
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
	for way := range ways {
		for _, bound := range bounds {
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
