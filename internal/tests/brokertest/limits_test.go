package brokertest

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// TestLimitsAreHeldAgainstEachOther checks that New refuses a limit that another limit makes
// unreachable, with both names in the error, and that defaults are adapted instead.
func TestLimitsAreHeldAgainstEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			limits shoal.Limits
			names  []string // nil: they are fine
		}{
			{
				shoal.Limits{QueuedBytes: 1000, MaximumPacketSize: 1001},
				[]string{"QueuedBytes", "MaximumPacketSize"},
			},
			{shoal.Limits{QueuedMessages: 9, InFlight: 10}, []string{"QueuedMessages", "InFlight"}},
			{shoal.Limits{QoS0Bytes: 999, OutboxBytes: 1000}, []string{"QoS0Bytes", "OutboxBytes"}},
			{shoal.Limits{QueuedBytes: 1000, QueuedMessages: 10, QoS0Bytes: 1000}, nil},
			{shoal.Limits{MaximumPacketSize: 200 << 20, InFlight: 10}, nil},
		} {
			_, err := shoal.New(shoal.WithAnonymous(), shoal.WithLimits(c.limits))
			if c.names == nil {
				require.NoError(t, err)
				continue
			}
			for _, name := range c.names {
				require.ErrorContains(t, err, name)
			}
		}
	})
}

// TestEveryMessageThatIsLetInCanBeDelivered checks that an empty queue accepts a message that
// exceeds its limit in bytes, for clients and for the program, with each QueuePolicy.
func TestEveryMessageThatIsLetInCanBeDelivered(t *testing.T) {
	for _, policy := range []shoal.QueuePolicy{
		shoal.QueueWait, shoal.QueueDropNewest,
		shoal.QueueDropOldest,
	} {
		synctest.Test(t, func(t *testing.T) {
			b := start(t, shoal.WithLimits(shoal.Limits{QueuedBytes: 1000, WhenFull: policy}))
			large := strings.Repeat("x", 100_000)
			sub, _ := connectWith(t, b, persistent("sub", true))
			sub.Subscribe(1, "t")
			own, err := b.Subscribe(t.Context(), []string{"t"},
				shoal.SubscribeOptions{QoS: 1, BufferBytes: 1000})
			require.NoError(t, err)
			pub := connect(t, b, "pub")
			require.Equal(t, packets.Success, pub.Publish(1, "t", large))
			sub.ExpectPublish("t", large)
			m, err := own.Next(t.Context())
			require.NoError(t, err)
			require.Len(t, m.Payload, len(large))
			sub.Disconnect()
			pub.Publish(1, "t", large)
			pub.Publish(1, "t", large) // does not fit behind, or takes the place of the other
			sub, _ = connectWith(t, b, persistent("sub", false))
			sub.ExpectPublish("t", large)
			sub.ExpectQuiet()
			require.EqualValues(t, 2, b.Metrics().Dropped[shoal.DropQueueFull],
				"one for each subscriber")
		})
	}
}

// TestExpiredMessagesGiveUpTheirPlace checks that a queue that is full of expired messages accepts
// new ones, even while messages are in flight, and that each expired message is counted.
func TestExpiredMessagesGiveUpTheirPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{QueuedMessages: 10}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		pub := connect(t, b, "pub")
		for i := range 10 {
			p := &packets.Publish{TopicName: "t", QoS: 1, Payload: []byte("old")}
			p.Properties.MessageExpiryInterval = packets.Some(uint32(1 + i))
			pub.PublishWith(p)
		}
		time.Sleep(5500 * time.Millisecond) // five have expired
		for range 6 {
			pub.Publish(1, "t", "new")
		}
		require.EqualValues(t, 1, b.Metrics().Dropped[shoal.DropQueueFull])
		require.EqualValues(t, 5, b.Metrics().Dropped[shoal.DropExpired])
		time.Sleep(time.Minute)
		sub, _ = connectWith(t, b, persistent("sub", false))
		for range 5 {
			sub.ExpectPublish("t", "new")
		}
		sub.ExpectQuiet()
		require.EqualValues(t, 10, b.Metrics().Dropped[shoal.DropExpired])
	})
}

// unlimited returns a broker without limits, and a client that is connected to it.
func unlimited(t *testing.T, opts ...shoal.Option) (*shoal.Broker, *mqtttest.Client) {
	t.Helper()
	b := start(t, opts...)
	c := dialled(t, b)
	c.Connect(&packets.Connect{CleanStart: true})
	return b, c
}

func dialled(t *testing.T, b *shoal.Broker) *mqtttest.Client {
	t.Helper()
	nc, err := b.Dial(t.Context())
	require.NoError(t, err)
	return mqtttest.New(t, nc, packets.V5)
}

// Connected clients keep the limits that they were told. New clients get the new ones.
func TestSetLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, old := unlimited(t)
		require.NoError(t, b.SetLimits(shoal.Limits{ReceiveMaximum: 7, Subscriptions: 1}))
		old.Subscribe(1, "a", "b")
		young := dialled(t, b)
		ack := young.Connect(&packets.Connect{CleanStart: true})
		require.EqualValues(t, 7, ack.Properties.ReceiveMaximum.Or(0))
		answer := young.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
			{TopicFilter: "a"}, {TopicFilter: "b"},
		}})
		require.Equal(t, []packets.ReasonCode{packets.Success, packets.QuotaExceeded},
			answer.ReasonCodes)
		require.ErrorContains(t, b.SetLimits(shoal.Limits{QueuedMessages: -1}),
			"QueuedMessages is -1")
		require.NoError(t, b.SetLimits(shoal.Limits{}))
		ack = dialled(t, b).Connect(&packets.Connect{CleanStart: true})
		require.EqualValues(t, 1024, ack.Properties.ReceiveMaximum.Or(0), "the default")
		old.Publish(1, "a", "still here")
		old.ExpectPublish("a", "still here")
	})
}

// Connections that existed before there was a limit count for it, and stay open if there are too
// many.
func TestSetConnectionLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, old := unlimited(t)
		open := func(n int) {
			require.NoError(t, b.SetConnectionLimits(shoal.ConnectionLimits{
				Broker: shoal.ConnectionLimit{Open: n},
			}))
		}
		refused := func() {
			t.Helper()
			ack := dialled(t, b).TryConnect(&packets.Connect{CleanStart: true})
			require.Equal(t, packets.ServerBusy, ack.ReasonCode)
		}
		open(1)
		refused()
		open(2)
		second := dialled(t, b)
		second.Connect(&packets.Connect{CleanStart: true})
		refused()
		open(1)
		old.Publish(1, "a", "still here")
		second.Publish(1, "a", "still here")
		open(0)
		dialled(t, b).Connect(&packets.Connect{CleanStart: true})
		require.ErrorContains(t, b.SetConnectionLimits(shoal.ConnectionLimits{
			Listeners: map[string]shoal.ConnectionLimit{"x": {Open: 1}},
		}), `"x", which is not a listener`)
	})
}

// A new rate applies to connected clients from their next message on.
func TestSetRateLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, c := unlimited(t)
		require.NoError(t, b.SetRateLimits(shoal.RateLimits{
			Client: shoal.RateLimit{MessagesPerSecond: 0.001, Action: shoal.RateRefuse},
		}))
		require.False(t, c.Publish(1, "a", "the burst").IsError())
		require.Equal(t, packets.QuotaExceeded, c.Publish(1, "a", "too fast"))
		require.NoError(t, b.SetRateLimits(shoal.RateLimits{}))
		for range 3 {
			require.False(t, c.Publish(1, "a", "free again").IsError())
		}
		require.ErrorContains(t, b.SetRateLimits(shoal.RateLimits{
			Client: shoal.RateLimit{MessagesPerSecond: -1},
		}), "MessagesPerSecond is -1")
	})
}

// Data above the new limits is kept, but no new data is accepted.
func TestSetTotalLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, c := unlimited(t)
		retain := func(topic string) packets.ReasonCode {
			return c.PublishWith(&packets.Publish{
				QoS: 1, TopicName: topic, Retain: true, Payload: []byte("x"),
			})
		}
		require.False(t, retain("a").IsError())
		require.False(t, retain("b").IsError())
		require.NoError(t, b.SetTotalLimits(shoal.TotalLimits{RetainedMessages: 1}))
		require.Equal(t, packets.QuotaExceeded, retain("c"))
		kept, err := b.Retained("#")
		require.NoError(t, err)
		require.Len(t, kept, 2)
		require.ErrorContains(t, b.SetTotalLimits(shoal.TotalLimits{Sessions: -1}), "sessions is -1")
	})
}
