package brokertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// outage is a database that can be down, and the hooks that need it. Only the one that is named
// fails.
type outage struct {
	hook string
	err  error
	down atomic.Bool
}

func (o *outage) call(hook string) error {
	if hook == o.hook && o.down.Load() {
		return o.err
	}
	return nil
}

func (o *outage) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{}, o.call("authenticate")
}

func (o *outage) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	return o.call("authorize " + r.Action.String())
}

func (o *outage) InterceptConnect(context.Context, *shoal.ConnectEvent) error {
	return o.call("connect")
}

func (o *outage) InterceptPublish(context.Context, *shoal.PublishEvent) error {
	return o.call("publish")
}

func (o *outage) InterceptDeliver(context.Context, *shoal.DeliverEvent) error {
	return o.call("deliver")
}

func (o *outage) InterceptWill(context.Context, *shoal.PublishEvent) error { return o.call("will") }

// duringOutage runs a test for each of the hooks, with each kind of temporary error.
func duringOutage(t *testing.T, fn func(*testing.T, *shoal.Broker, *outage), hooks ...string) {
	t.Helper()
	for _, hook := range hooks {
		for name, err := range map[string]error{
			"try again":   fmt.Errorf("the database: %w", shoal.ErrTryAgain),
			"deadline":    fmt.Errorf("the database: %w", context.DeadlineExceeded),
			"busy":        &shoal.Error{ReasonCode: packets.ServerBusy},
			"unavailable": &shoal.Error{ReasonCode: packets.ServerUnavailable},
			"no server":   &net.OpError{Op: "dial", Err: errors.New("connection refused")},
		} {
			t.Run(hook+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					o := &outage{hook: hook, err: err}
					fn(t, startWith(t, shoal.WithAuthenticator(o), shoal.WithHook(o)), o)
				})
			})
		}
	}
}

// The device gets no answer, and its next connection brings the messages in their order.
func TestTemporaryFailureWithholdsTheAcknowledgement(t *testing.T) {
	duringOutage(t, func(t *testing.T, b *shoal.Broker, o *outage) {
		sub := connect(t, b, "sub")
		sub.Subscribe(1, "t")
		for _, v := range []packets.Version{packets.V311, packets.V5} {
			for _, qos := range []packets.QoS{1, 2} {
				sendBoth := func(dup bool) *mqtttest.Client {
					device := dial(t, b, v)
					device.Connect(persistent("device", false))
					for id := range uint16(2) {
						packet, err := packets.Append(nil, &packets.Publish{
							TopicName: "t", QoS: qos, PacketID: id + 1, Dup: dup, Payload: fmt.Append(nil, id),
						}, v)
						require.NoError(t, err)
						_ = device.TrySend(packet) // the broker may have closed the connection
					}
					return device
				}
				o.down.Store(true)
				sendBoth(false).ExpectDisconnect(packets.ServerBusy)
				o.down.Store(false)
				sendBoth(true)
				sub.ExpectPublish("t", "0")
				sub.ExpectPublish("t", "1")
				require.NoError(t, b.DeleteSession(t.Context(), "device"))
			}
		}
	}, "publish")
}

func TestTemporaryFailureRefusesAClientOnlyForNow(t *testing.T) {
	duringOutage(t, func(t *testing.T, b *shoal.Broker, o *outage) {
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		o.down.Store(true)
		require.Contains(t, []packets.ReasonCode{packets.ServerUnavailable, packets.ServerBusy},
			dial(t, b, packets.V5).TryConnect(persistent("sub", false)).ReasonCode)
		o.down.Store(false)
		sub, _ = connectWith(t, b, persistent("sub", false))
		sub.ExpectPublish("t", "")
	}, "authenticate", "connect", "authorize subscribe")
}

func TestTemporaryFailureDelaysADelivery(t *testing.T) {
	duringOutage(t, func(t *testing.T, b *shoal.Broker, o *outage) {
		sub := connect(t, b, "sub")
		sub.Subscribe(1, "t")
		o.down.Store(true)
		b.InvalidateAuthorization()
		for _, payload := range []string{"0", "1"} {
			m := shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(payload)}
			require.NoError(t, b.Publish(t.Context(), m))
		}
		sub.ExpectNothing(10 * time.Second)
		o.down.Store(false)
		sub.ExpectPublish("t", "0")
		sub.ExpectPublish("t", "1")
		require.Empty(t, b.Metrics().Dropped)
	}, "deliver", "authorize subscribe")
}

func TestTemporaryFailureDelaysAWill(t *testing.T) {
	duringOutage(t, func(t *testing.T, b *shoal.Broker, o *outage) {
		sub := connect(t, b, "sub")
		sub.Subscribe(1, "t")
		device, _ := connectWith(t, b, &packets.Connect{
			ClientID: "device", Will: &packets.Will{TopicName: "t", QoS: 1},
		})
		o.down.Store(true)
		device.Close()
		sub.ExpectNothing(2 * time.Second)
		o.down.Store(false)
		sub.ExpectPublish("t", "")
		sub.ExpectNothing(2 * time.Minute)
	}, "will", "authorize publish")
}

func TestConsumedMessageIsAcknowledgedAndNotRouted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var taken, later atomic.Int32
		b := start(t, shoal.WithHook(onPublishing(func(_ context.Context, e *shoal.PublishEvent) error {
			taken.Add(1)
			e.Consume()
			return nil
		})), shoal.WithHook(onPublished(func(shoal.PublishedEvent) { later.Add(1) })),
			shoal.WithPublishHandler("$h", func(context.Context, string, *shoal.PublishEvent) error {
				later.Add(1)
				return nil
			}))
		sub, pub := connect(t, b, "sub"), connect(t, b, "pub")
		sub.Subscribe(1, "#")
		for qos := range packets.QoS(3) {
			require.Equal(t, packets.Success, pub.PublishRetained(qos, "t", "mine"))
		}
		require.Equal(t, packets.Success, pub.Publish(1, "$h/1/t", "mine"))
		sub.ExpectNothing(time.Second)
		require.Equal(t, int32(4), taken.Load())
		require.Zero(t, later.Load())
		require.Empty(t, b.Metrics().Dropped)
		require.Zero(t, b.Metrics().RetainedMessages)
	})
}

func TestHandlerThatAnswersLaterCanSayTryAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithPublishHandler("$h",
			func(_ context.Context, delay string, e *shoal.PublishEvent) error {
				done, _ := e.AcknowledgeLater()
				if delay == "0" {
					done(shoal.ErrTryAgain)
				} else {
					time.AfterFunc(time.Second, func() { done(shoal.ErrTryAgain) })
				}
				return nil
			}))
		for _, topic := range []string{"$h/0/t", "$h/1/t"} {
			device := connect(t, b, "device")
			device.PublishAsync(&packets.Publish{TopicName: topic, QoS: 1})
			device.ExpectDisconnect(packets.ServerBusy)
		}
	})
}
