package brokertest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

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
}

// Connections that existed before there was a limit count for it, and stay open if there are too
// many.
func TestSetConnectionLimits(t *testing.T) {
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
}

// A new rate applies to connected clients from their next message on.
func TestSetRateLimits(t *testing.T) {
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
}

// Data above the new limits is kept, but no new data is accepted.
func TestSetTotalLimits(t *testing.T) {
	b, c := unlimited(t)
	retain := func(topic string) packets.ReasonCode {
		return c.PublishWith(&packets.Publish{
			QoS: 1, TopicName: topic, Retain: true, Payload: []byte("x"),
		})
	}
	require.False(t, retain("a").IsError())
	require.False(t, retain("b").IsError())
	require.NoError(t, b.SetTotalLimits(shoal.TotalLimits{RetainedMessages: 1},
		shoal.TotalLimits{}))
	require.Equal(t, packets.QuotaExceeded, retain("c"))
	kept, err := b.Retained("#")
	require.NoError(t, err)
	require.Len(t, kept, 2)
	require.ErrorContains(t, b.SetTotalLimits(shoal.TotalLimits{}, shoal.TotalLimits{Sessions: 1}),
		"there are no tenants")
	require.ErrorContains(t, b.SetTotalLimits(shoal.TotalLimits{Sessions: -1},
		shoal.TotalLimits{}), "sessions is -1")
}
