package engine

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// routedSlowly publishes a message with RETAIN, and calls meanwhile after the message was retained
// and before it is matched.
func routedSlowly(b *Broker, m Message, meanwhile func()) {
	m.Retain = true
	batch := b.batchFor(&m, "")
	b.retain(batch) // as in route
	meanwhile()
	batch.match()
	b.routeLocal(batch, b.cluster == nil)
	batch.releaseMessage()
}

// quietBroker returns a broker for a test in a bubble.
func quietBroker(t *testing.T, l limits.Limits) *Broker {
	t.Helper()
	b := New(Config{Limits: l})
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
	return b
}

func clientOf(t *testing.T, b *Broker, p *packets.Connect) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V5)
	c.Connect(p)
	return c
}

// A client subscribes while a message with RETAIN is routed. It must get the message once, as a
// retained message or as an ordinary one.
func TestSubscribeWhileAMessageIsRetained(t *testing.T) {
	for qos := range packets.QoS(3) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := quietBroker(t, limits.Limits{})
				c := clientOf(t, b, &packets.Connect{ClientID: "c", CleanStart: true})
				m := Message{TopicName: "a", Payload: []byte("x"), QoS: qos}
				routedSlowly(b, m, func() {
					c.Subscribe(qos, "a")
					synctest.Wait()
				})
				c.ExpectPublish("a", "x")
				synctest.Wait()
				c.ExpectQuiet()
			})
		})
	}
}

// A client subscribes while a message with RETAIN is routed, and disconnects before it has all
// retained messages. They are then put into its queue. It must get each message once.
func TestClientLeavesWhileAMessageIsRetained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, limits.Limits{InFlight: 1})
		const others = 200
		for i := range others {
			require.NoError(t, b.Publish(t.Context(), Message{
				TopicName: fmt.Sprint("a/", i), Payload: []byte("x"), QoS: 2, Retain: true,
			}))
		}
		lasts := &packets.Connect{ClientID: "c"}
		lasts.Properties.SessionExpiryInterval = packets.Some[uint32](100)
		c := clientOf(t, b, lasts)
		c.Manual = true
		for i := range 20 {
			m := Message{TopicName: fmt.Sprint("a/late/", i), Payload: []byte("x"), QoS: 2}
			routedSlowly(b, m, func() {
				if i == 0 {
					c.Subscribe(2, "a/#")
				}
			})
		}
		c.Close()
		synctest.Wait()
		c = clientOf(t, b, lasts)
		got := make(map[string]int)
		for range 4 * (others + 20) { // a message of QoS 2 takes two rounds
			synctest.Wait()
			c.Quiesce()
			for _, p := range c.Stashed() {
				got[p.TopicName]++
			}
		}
		require.Len(t, got, others+20)
		for topic, n := range got {
			require.Equal(t, 1, n, topic)
		}
	})
}

// A message with RETAIN is published while a client subscribes that has another subscription with a
// higher QoS. The client must get the message with that QoS, for the other subscription.
func TestOtherSubscriptionGetsWhatIsRetained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, limits.Limits{})
		c := clientOf(t, b, &packets.Connect{ClientID: "c", CleanStart: true})
		c.Subscribe(1, "+")
		routedSlowly(b, Message{TopicName: "a", Payload: []byte("x"), QoS: 1}, func() {
			c.Subscribe(0, "a")
			require.True(t, c.ExpectPublish("a", "x").Retain)
		})
		require.EqualValues(t, 1, c.ExpectPublish("a", "x").QoS)
		synctest.Wait()
		c.ExpectQuiet()
	})
}

// A client sends many SUBSCRIBEs before it has all retained messages. One of them asks for none,
// for a filter whose retained messages are still to be sent. It must get these nevertheless.
func TestRetainedMessagesOfAReplacedSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, limits.Limits{InFlight: 1})
		for i := range 100 {
			require.NoError(t, b.Publish(t.Context(), Message{
				TopicName: fmt.Sprint("a/", i), Payload: []byte("x"), QoS: 1, Retain: true,
			}))
		}
		require.NoError(t, b.Publish(t.Context(), Message{
			TopicName: "b", Payload: []byte("x"), QoS: 1, Retain: true,
		}))
		c := clientOf(t, b, &packets.Connect{ClientID: "c", CleanStart: true})
		c.Manual = true
		c.Subscribe(1, "a/#")
		c.Subscribe(1, "b")
		c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
			{TopicFilter: "b", QoS: 1, RetainHandling: 2},
		}})
		for range 50 {
			c.Subscribe(1, "a/#")
		}
		got := 0
		for range 200 {
			synctest.Wait()
			c.Quiesce()
			for _, p := range c.Stashed() {
				c.Send(&packets.PubAck{PacketID: p.PacketID})
				if p.TopicName == "b" {
					got++
				}
			}
		}
		require.Equal(t, 1, got)
	})
}

// An application subscribes while a message with RETAIN is routed. It must get the message once.
func TestProgramSubscribesWhileAMessageIsRetained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, limits.Limits{})
		var sub *LocalSubscription
		routedSlowly(b, Message{TopicName: "a", Payload: []byte("x")}, func() {
			var err error
			sub, err = b.Subscribe(t.Context(), []string{"a", "+"}, SubscribeOptions{})
			require.NoError(t, err)
		})
		require.NoError(t, b.Publish(t.Context(), Message{TopicName: "a", Payload: []byte("y")}))
		for _, payload := range []string{"x", "y"} {
			m, err := sub.Next(t.Context())
			require.NoError(t, err)
			require.Equal(t, payload, string(m.Payload))
		}
	})
}

// A client does not acknowledge the retained messages that it gets. Those that are replaced
// meanwhile must not stay in memory for it.
func TestSlowSubscriberDoesNotKeepReplacedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := quietBroker(t, limits.Limits{InFlight: 1})
		const topics = 200
		const size = 2000 // so that a payload has memory of its own in the store
		publish := func(from int) {
			for i := from; i < topics; i++ {
				require.NoError(t, b.Publish(t.Context(), Message{
					TopicName: fmt.Sprint("a/", i), Payload: make([]byte, size), Retain: true, QoS: 1,
				}))
			}
		}
		publish(0)
		var old []weak.Pointer[byte]
		b.retainedStore.Match("#", func(_ string, m *core.Message) bool {
			old = append(old, weak.Make(&m.Payload[0]))
			return true
		})
		c := clientOf(t, b, &packets.Connect{ClientID: "c", CleanStart: true})
		c.Manual = true
		c.Subscribe(1, "a/#")
		synctest.Wait()
		publish(topics / 4) // the others are still to be sent
		runtime.GC()
		left := 0
		for _, p := range old {
			if p.Value() != nil {
				left++
			}
		}
		require.Less(t, left, topics/2)
	})
}
