package brokertest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Each of these types has the method of one hook.
type (
	onConnect      func(*shoal.ConnectEvent) error
	onSubscribe    func(*shoal.SubscribeEvent) error
	onPublish      func(*shoal.PublishEvent) error
	onDeliver      func(*shoal.DeliverEvent) error
	onWill         func(*shoal.PublishEvent) error
	onConnected    func(shoal.ConnectedEvent)
	onDisconnected func(shoal.DisconnectedEvent)
	onEnded        func(string)
	onDrop         func(shoal.DroppedEvent)
)

func (f onConnect) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error { return f(e) }

func (f onSubscribe) InterceptSubscribe(_ context.Context, e *shoal.SubscribeEvent) error {
	return f(e)
}

func (f onPublish) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error { return f(e) }

func (f onDeliver) InterceptDeliver(_ context.Context, e *shoal.DeliverEvent) error { return f(e) }

func (f onWill) InterceptWill(_ context.Context, e *shoal.PublishEvent) error { return f(e) }
func (f onConnected) Connected(e shoal.ConnectedEvent)                        { f(e) }
func (f onDisconnected) Disconnected(e shoal.DisconnectedEvent)               { f(e) }
func (f onEnded) SessionEnded(id string)                                      { f(id) }
func (f onDrop) MessageDropped(e shoal.DroppedEvent)                          { f(e) }

func refuse(code packets.ReasonCode) error {
	return fmt.Errorf("wrapped twice: %w", fmt.Errorf("wrapped: %w",
		&shoal.Error{ReasonCode: code, Reason: "because"}))
}

// TestInterceptPublish checks that any error refuses the message, and that the client gets its
// reason code.
func TestInterceptPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithHook(onPublish(func(e *shoal.PublishEvent) error {
			switch e.Message.TopicName {
			case "plain":
				return errRefused
			case "code":
				return refuse(packets.PayloadFormatInvalid)
			case "odd code":
				return refuse(packets.KeepAliveTimeout)
			case "change":
				e.Message.TopicName = "changed"
				e.Message.Payload = []byte("by hook")
				e.Message.Properties.ContentType = packets.Some("x")
				e.Message.QoS = 2
			case "invalid":
				e.Message.TopicName = "a/#"
			}
			return nil
		})))
		sub, pub := connect(t, b, "sub"), connect(t, b, "pub")
		sub.Subscribe(2, "#")
		for qos := range packets.QoS(3) {
			for topic, want := range map[string]packets.ReasonCode{
				"plain": packets.ImplementationSpecificError, "code": packets.PayloadFormatInvalid,
				"odd code": packets.ImplementationSpecificError,
				"invalid":  packets.ImplementationSpecificError,
			} {
				code := pub.PublishWith(&packets.Publish{
					QoS: qos, TopicName: topic, Retain: true,
					Payload: []byte("m"),
				})
				if qos > 0 {
					require.Equal(t, want, code, topic)
				}
			}
			require.Equal(t, packets.Success, pub.Publish(qos, "change", "m"))
			p := sub.ExpectPublish("changed", "by hook")
			require.EqualValues(t, 2, p.QoS)
			require.Equal(t, "x", p.Properties.ContentType.Value)
			pub.Publish(qos, "as it is", "m")
			// The change does not affect the next message.
			require.Equal(t, qos, sub.ExpectPublish("as it is", "m").QoS)
		}
		sub.ExpectQuiet()
		retained, err := b.Retained("#")
		require.NoError(t, err)
		require.Empty(t, retained)
	})
}

func TestInterceptOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithHook(
			onConnect(func(e *shoal.ConnectEvent) error {
				if e.Client.ClientID == "refused" {
					return refuse(packets.ServerMoved)
				}
				e.KeepAlive = 7
				e.SessionExpiryInterval = 0
				return nil
			}),
			onSubscribe(func(e *shoal.SubscribeEvent) error {
				switch e.Subscription.TopicFilter {
				case "refused":
					return refuse(packets.ServerUnavailable) // not allowed in SUBACK
				case "lowered":
					e.Subscription.QoS = 0
				}
				return nil
			}),
			onDeliver(func(e *shoal.DeliverEvent) error {
				if e.ClientID == "deaf" {
					return errRefused
				}
				return nil
			}),
			onWill(func(e *shoal.PublishEvent) error {
				if e.Client.ClientID == "silent" {
					return errRefused
				}
				e.Message.Payload = []byte("changed")
				return nil
			}),
		))
		cl := dial(t, b, packets.V5)
		require.Equal(t, packets.ServerMoved, cl.TryConnect(&packets.Connect{
			ClientID:   "refused",
			CleanStart: true,
		}).ReasonCode)
		cl, ack := connectWith(t, b, persistent("c", true))
		require.EqualValues(t, 7, ack.Properties.ServerKeepAlive.Value)
		require.Equal(t, packets.Some(uint32(0)), ack.Properties.SessionExpiryInterval)
		require.Equal(t, []packets.ReasonCode{packets.ImplementationSpecificError, 0, 1},
			cl.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
				{TopicFilter: "refused", QoS: 1},
				{TopicFilter: "lowered", QoS: 2},
				{TopicFilter: "will", QoS: 1},
			}}).ReasonCodes)
		deaf := connect(t, b, "deaf")
		deaf.Subscribe(0, "lowered")
		pub := connect(t, b, "pub")
		pub.Publish(2, "lowered", "m")
		require.Zero(t, cl.ExpectPublish("lowered", "m").QoS)
		deaf.ExpectQuiet()
		for _, id := range []string{"silent", "loud"} {
			w, _ := connectWith(t, b, &packets.Connect{
				ClientID: id, CleanStart: true,
				Will: &packets.Will{TopicName: "will", Payload: []byte(id)},
			})
			w.Close()
		}
		cl.ExpectPublish("will", "changed")
		cl.ExpectQuiet()
	})
}

// TestInterceptorsInOrder checks that no interceptor is called after the first error.
func TestInterceptorsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls []int
		hook := func(i int, err error) onPublish {
			return func(*shoal.PublishEvent) error {
				calls = append(calls, i)
				return err
			}
		}
		b := start(t, shoal.WithHook(hook(1, nil), hook(2, errRefused)), shoal.WithHook(hook(3, nil)))
		connect(t, b, "c").Publish(1, "t", "m")
		require.Equal(t, []int{1, 2}, calls)
	})
}

// TestPanic checks that a panic in code of the program closes only the connection for which the
// code was called.
func TestPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		boom := func(when bool) {
			if when {
				panic("boom")
			}
		}
		b := startWith(t, shoal.WithAuthenticator(door{
			enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
				boom(c.ClientID == "authenticate")
				return nil, nil
			},
			allow: func(r *shoal.AccessRequest) error {
				boom(r.Topic == "authorize")
				return nil
			},
		}), shoal.WithHook(
			onConnect(func(e *shoal.ConnectEvent) error {
				boom(e.Client.ClientID == "connect")
				return nil
			}),
			onConnected(func(e shoal.ConnectedEvent) { boom(e.Client.ClientID == "connected") }),
			onSubscribe(func(e *shoal.SubscribeEvent) error {
				boom(e.Subscription.TopicFilter == "subscribe")
				return nil
			}),
			onPublish(func(e *shoal.PublishEvent) error {
				boom(e.Message.TopicName == "publish")
				return nil
			}),
			onDeliver(func(e *shoal.DeliverEvent) error {
				boom(e.Message.TopicName == "deliver")
				return nil
			}),
			onWill(func(e *shoal.PublishEvent) error {
				boom(e.Message.TopicName == "will")
				return nil
			}),
			onDisconnected(func(shoal.DisconnectedEvent) { panic("boom") }),
			onEnded(func(string) { panic("boom") }),
			onDrop(func(shoal.DroppedEvent) { panic("boom") }),
		))
		for _, id := range []string{"authenticate", "connect"} {
			cl := dial(t, b, packets.V5)
			cl.Send(&packets.Connect{ClientID: id, CleanStart: true})
			cl.ExpectClosed()
		}
		witness := connect(t, b, "witness")
		witness.Subscribe(1, "#")
		cl := connect(t, b, "connected")
		cl.ExpectDisconnect(packets.UnspecifiedError)
		for _, filter := range []string{"subscribe", "authorize"} {
			cl := connect(t, b, "c")
			cl.Send(&packets.Subscribe{
				PacketID:      1,
				Subscriptions: []packets.Subscription{{TopicFilter: filter}},
			})
			cl.ExpectDisconnect(packets.UnspecifiedError)
		}
		for _, topic := range []string{"publish", "authorize"} {
			for qos := range packets.QoS(3) {
				cl := connect(t, b, "c")
				cl.PublishAsync(&packets.Publish{QoS: qos, TopicName: topic})
				cl.ExpectDisconnect(packets.UnspecifiedError)
			}
		}
		cl = connect(t, b, "c")
		cl.Publish(1, "deliver", "refused for the witness")
		for _, will := range []string{"will", "authorize"} {
			for delay := range uint32(2) {
				p := persistent("w", true)
				p.Properties.SessionExpiryInterval = packets.Some(uint32(3))
				p.Will = &packets.Will{
					TopicName:  will,
					Properties: packets.Properties{WillDelayInterval: packets.Some(delay)},
				}
				cl, _ := connectWith(t, b, p)
				cl.Close()
				time.Sleep(10 * time.Second) // of the bubble: the delay and the session end
			}
		}
		cl.Publish(1, "fine", "m")
		witness.ExpectPublish("fine", "m")
		witness.ExpectQuiet()
	})
}

// TestPanicLosesNothing checks that a QoS 2 message whose processing has panicked does not count as
// a duplicate when it is sent again.
func TestPanicLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := true
		b := start(t, shoal.WithHook(onPublish(func(*shoal.PublishEvent) error {
			if first {
				first = false
				panic("boom")
			}
			return nil
		})))
		sub := connect(t, b, "sub")
		sub.Subscribe(2, "t")
		p := &packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: []byte("m")}
		pub, _ := connectWith(t, b, persistent("pub", true))
		pub.Send(p)
		pub.ExpectDisconnect(packets.UnspecifiedError)
		pub, _ = connectWith(t, b, persistent("pub", false))
		p.Dup = true
		pub.Send(p)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
		sub.ExpectPublish("t", "m")
	})
}

// halfHook has one method that is right, and others that are not.
type halfHook struct{}

func (halfHook) Connected(shoal.ConnectedEvent)             {}
func (*halfHook) Disconnected(shoal.DisconnectedEvent)      {}
func (halfHook) InterceptPublish(*shoal.PublishEvent) error { return nil }
func (halfHook) Published() int                             { return 0 } // has another purpose

// New returns an error for a value without a method of a hook, and for methods that have the name
// of a hook's method, but that the broker would never call.
func TestHookThatWouldNotBeCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := func(hook any, want ...string) {
			t.Helper()
			_, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(hook, new(onPublish)))
			require.Equal(t, len(want), strings.Count(fmt.Sprint(err), "\n")+1, err)
			for _, w := range want {
				require.ErrorContains(t, err, w)
			}
		}
		refused(struct{}{}, "shoal: WithHook: struct {} has no method of a hook interface")
		refused(nil, "no method of a hook")
		wrong := "the method InterceptPublish of %v is a func(*shoal.PublishEvent) error; for a " +
			"PublishInterceptor it must be a func(context.Context, *shoal.PublishEvent) error"
		refused(halfHook{}, fmt.Sprintf(wrong, "brokertest.halfHook"),
			"the method Disconnected of brokertest.halfHook has a pointer receiver: pass a pointer")
		refused(&halfHook{}, fmt.Sprintf(wrong, "*brokertest.halfHook"))
	})
}
