package brokertest

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// next returns the next message of a subscription, and fails the test if none arrives.
func next(t testing.TB, s *shoal.Subscription) shoal.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	m, err := s.Next(ctx)
	require.NoError(t, err)
	return m
}

// none checks that no message is waiting.
func none(t testing.TB, s *shoal.Subscription) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := s.Next(ctx)
	require.ErrorIs(t, err, context.Canceled)
}

func subscribe(t testing.TB, b *shoal.Broker, o shoal.SubscribeOptions,
	filters ...string,
) *shoal.Subscription {
	t.Helper()
	s, err := b.Subscribe(t.Context(), filters, o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// TestSubscriptionOfTheProgramIsOneOfItsOwn checks that subscriptions of the program are
// independent of those of clients and of each other, even if they have the same filter.
func TestSubscriptionOfTheProgramIsOneOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		one := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "t")
		two := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "t", "u")
		c := connect(t, b, "c")
		c.Subscribe(1, "t")
		c.Unsubscribe("t")
		c.Subscribe(1, "t", "u")
		c.Disconnect()
		pub := connect(t, b, "pub")
		require.Equal(t, packets.Success, pub.Publish(1, "t", "m"))
		require.Equal(t, packets.Success, pub.Publish(1, "u", "n"))
		m := next(t, one)
		require.Equal(t, "t m pub", m.TopicName+" "+string(m.Payload)+" "+m.Publisher)
		require.Equal(t, "t", next(t, two).TopicName)
		require.Equal(t, "u", next(t, two).TopicName)
		none(t, one)
		require.NoError(t, one.Close())
		pub.Publish(1, "t", "m")
		require.Equal(t, "t", next(t, two).TopicName)
		require.NoError(t, two.Close())
		require.Equal(t, packets.NoMatchingSubscribers, pub.Publish(1, "t", "m"))
	})
}

func TestPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		sub := connect(t, b, "sub")
		sub.Subscribe(2, "t")
		own := subscribe(t, b, shoal.SubscribeOptions{QoS: 2}, "#")
		for qos := range packets.QoS(3) {
			m := shoal.Message{
				TopicName: "t", Payload: []byte("m"), QoS: qos, Publisher: "ignored",
				Properties: packets.Properties{
					ContentType: packets.Some("x"), UserProperties: []packets.UserProperty{{
						Key:   "a",
						Value: "b",
					}}, MessageExpiryInterval: packets.Some(uint32(60)),
				},
			}
			require.NoError(t, b.Publish(t.Context(), m))
			m.Payload[0] = 'x' // the broker keeps nothing of it
			m.Properties.UserProperties[0].Key = "x"
			p := sub.ExpectPublish("t", "m")
			require.Equal(t, qos, p.QoS)
			require.Equal(t, "a", p.Properties.UserProperties[0].Key)
			got := next(t, own)
			require.Equal(t, "m", string(got.Payload))
			require.Equal(t, qos, got.QoS)
			require.Empty(t, got.Publisher)
			require.EqualValues(t, 60, got.Properties.MessageExpiryInterval.Value)
		}
		for _, m := range []shoal.Message{
			{},
			{TopicName: "a/#"},
			{TopicName: "a\x00"},
			{TopicName: "t", QoS: 3},
		} {
			err := b.Publish(t.Context(), m)
			require.Error(t, err)
			require.True(t, shoal.ReasonCodeOf(err, 0).IsError())
		}
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "kept", Payload: []byte("r"),
			Retain: true,
		}))
		kept, err := b.Retained("+")
		require.NoError(t, err)
		require.Len(t, kept, 1)
		_, err = b.Retained("a/#/b")
		require.Error(t, err)
	})
}

func TestSubscribe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{WhenFull: shoal.QueueDropNewest}))
		pub := connect(t, b, "pub")
		pub.PublishWith(&packets.Publish{
			QoS: 1, Retain: true, TopicName: "r",
			Payload: []byte("retained"),
		})
		s := subscribe(t, b, shoal.SubscribeOptions{QoS: 1, Buffer: 3}, "#")
		require.True(t, next(t, s).Retain)
		for i := range 5 {
			pub.Publish(1, "t", strconv.Itoa(i))
		}
		for i := range 3 { // the others found it full
			require.Equal(t, strconv.Itoa(i), string(next(t, s).Payload))
		}
		_, err := s.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrQueueFull)
		none(t, s)
		require.EqualValues(t, 2, b.Metrics().Dropped[shoal.DropQueueFull])
		pub.Publish(1, "t", "left")
		require.NoError(t, s.Close())
		require.NoError(t, s.Close())
		require.Equal(t, "left", string(next(t, s).Payload))
		_, err = s.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrClosed)
		none(t, subscribe(t, b, shoal.SubscribeOptions{RetainHandling: 2}, "#"))

		a := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "$share/g/t")
		z := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "$share/g/t")
		require.False(t, connect(t, b, "c").MaySubscribe("$share/g/t"), "the program's group is closed")
		for range 6 {
			pub.Publish(1, "t", "m")
		}
		for range 3 {
			next(t, a)
			next(t, z)
		}
		none(t, a)
		none(t, z)

		for _, f := range [][]string{nil, {"a/#/b"}, {"ok", ""}} {
			_, err := b.Subscribe(t.Context(), f, shoal.SubscribeOptions{})
			require.Error(t, err)
		}
		_, err = b.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{QoS: 3})
		require.Error(t, err)
	})
}

// TestNextWakes checks that a waiting Next returns after a message, after Close and when its
// context ends.
func TestNextWakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		s := subscribe(t, b, shoal.SubscribeOptions{}, "t")
		got := make(chan error, 1)
		wait := func(ctx context.Context) {
			go func() {
				_, err := s.Next(ctx)
				got <- err
			}()
		}
		wait(t.Context())
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t"}))
		require.NoError(t, <-got)
		ctx, cancel := context.WithCancel(t.Context())
		wait(ctx)
		cancel()
		require.ErrorIs(t, <-got, context.Canceled)
		wait(t.Context())
		require.NoError(t, s.Close())
		require.ErrorIs(t, <-got, shoal.ErrClosed)
	})
}

// A subscription of the program with several filters gets each message once, even if several
// filters match.
func TestInProcessOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		sub, err := b.Subscribe(t.Context(), []string{"a/#", "a/+", "a/b", "z"},
			shoal.SubscribeOptions{})
		require.NoError(t, err)
		for _, topic := range []string{"a/b", "z", "a/c"} {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic}))
			m, err := sub.Next(t.Context())
			require.NoError(t, err)
			require.Equal(t, topic, m.TopicName)
		}
		require.NoError(t, b.Shutdown(t.Context()))
		_, err = sub.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrClosed)
	})
}

func TestPublishRefusesAnInvalidResponseTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		m := shoal.Message{TopicName: "t"}
		for _, topic := range []string{"a/#", "a/+/b", "", "a\x00"} {
			m.Properties.ResponseTopic = packets.Some(topic)
			err := b.Publish(t.Context(), m)
			require.ErrorContains(t, err, "Response Topic", topic)
			require.Equal(t, packets.TopicNameInvalid, shoal.ReasonCodeOf(err, 0))
		}
		m.Properties.ResponseTopic = packets.Some("a/b")
		require.NoError(t, b.Publish(t.Context(), m))
	})
}

// A retained message comes once, however many filters of a subscription match it. A long list of
// filters is searched by an index.
func TestInProcessRetainedComesOnceForManyFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		var filters, want, got []string
		for i := range 100 {
			topic := fmt.Sprint("site/", i, "/value")
			m := shoal.Message{TopicName: topic, Payload: []byte("1"), Retain: true}
			require.NoError(t, b.Publish(t.Context(), m))
			want = append(want, topic)
			if i%2 == 0 {
				filters = append(filters, fmt.Sprint("site/", i, "/#"))
			}
			if i == 50 {
				filters = append(filters, "+/+/value")
			}
		}
		sub, err := b.Subscribe(t.Context(), filters, shoal.SubscribeOptions{})
		require.NoError(t, err)
		require.NoError(t, sub.Close())
		for m, err := range sub.All(t.Context()) {
			require.NoError(t, err)
			got = append(got, m.TopicName)
		}
		require.ElementsMatch(t, want, got)
	})
}
