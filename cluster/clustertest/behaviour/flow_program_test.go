package behaviour_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

func numberedMessages(topic string, n int) (list []shoal.Message) {
	for i := range n {
		list = append(list, shoal.Message{TopicName: topic, Payload: fmt.Appendf(nil, "%0100d", i), QoS: 1})
	}
	return list
}

func TestBatchIsStoredInItsOrder(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		s.absent(0, "near", "t")
		s.absent(1, "far", "t")
		messages := numberedMessages("t", 1500)
		require.NoError(t, errors.Join(s.broker(0).PublishBatch(t.Context(), messages)...))
		s.restart()
		for _, id := range []string{"near", "far"} {
			c := s.resume(2, id)
			for _, m := range messages {
				c.ExpectPublish("t", string(m.Payload))
			}
			c.ExpectQuiet()
		}
	})
}

// The node of the subscriber fails while the batch is on its way.
func TestBatchKeepsItsOrderThroughAFailover(t *testing.T) {
	forKinds(t, kinds[2:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		s.absent(2, "sub", "t")
		s.cluster.Network().SetDelay(s.cluster.Node(1).Host(), s.cluster.Node(2).Host(), 20*time.Millisecond)
		messages := numberedMessages("t", 3000)
		results := make(chan []error)
		go func() { results <- s.broker(1).PublishBatch(t.Context(), messages) }()
		time.Sleep(30 * time.Millisecond)
		s.cluster.Kill(2)
		require.NoError(t, errors.Join(<-results...))
		c := s.resume(0, "sub")
		for _, m := range messages {
			c.ExpectPublish("t", string(m.Payload))
		}
	})
}

func TestBatchesAndDueMessagesShareCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &commitCounter{Storage: memory.New()}
		b, _ := startDelaying(t, delayed.Config{}, shoal.WithStorage(store))
		s := &installation{t: t, single: b}
		s.absent(0, "sub", "t")
		commitsOf := func(do func()) int32 {
			before := store.commits.Load()
			do()
			return store.commits.Load() - before
		}
		for _, topic := range []string{"t", "$delayed/5/t"} {
			assert.Less(t, commitsOf(func() {
				require.NoError(t, errors.Join(b.PublishBatch(t.Context(), numberedMessages(topic, 1000))...))
			}), int32(50), topic)
		}
		assert.Less(t, commitsOf(func() { time.Sleep(time.Minute) }), int32(50), "when they are due")
		c := s.resume(0, "sub")
		for _, m := range slices.Repeat(numberedMessages("t", 1000), 2) {
			c.ExpectPublish("t", string(m.Payload))
		}
		c.ExpectQuiet()
	})
}

func TestRequestWithoutSubscribersReturnsAtOnce(t *testing.T) {
	longtest.SingleIfQuick(t)
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		s.absent(1, "away", "away")
		s.connect(2, "member").Subscribe(1, "$share/g/shared")
		waits := func(m shoal.Message) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := s.broker(0).Request(ctx, m)
			if ctx.Err() != nil {
				return true
			}
			refusal, ok := errors.AsType[*shoal.Error](err)
			require.True(t, ok, err)
			require.Equal(t, packets.NoMatchingSubscribers, refusal.ReasonCode)
			return false
		}
		for qos := range packets.QoS(3) {
			require.False(t, waits(shoal.Message{TopicName: "nobody", QoS: qos}), qos)
		}
		require.True(t, waits(shoal.Message{TopicName: "away", QoS: 1}))
		require.True(t, waits(shoal.Message{TopicName: "shared", QoS: 1}))
		require.True(t, waits(shoal.Message{TopicName: "later", Payload: []byte("m"), Retain: true}))
	})
}

func TestEachOfManyRequestsGetsItsResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newInstallation(t, "memory").single
		sub, err := b.Subscribe(t.Context(), []string{"ask"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		var askers sync.WaitGroup
		defer askers.Wait()
		var responses []shoal.Message
		for _, m := range numberedMessages("ask", 100) {
			askers.Go(func() {
				response, err := b.Request(t.Context(), m)
				assert.Equal(t, m.Payload, response.Payload, err)
			})
			request, err := sub.Next(t.Context())
			require.NoError(t, err)
			responses = append(responses, shoal.Message{
				TopicName: request.Properties.ResponseTopic.Value, Payload: request.Payload,
				Properties: packets.Properties{CorrelationData: request.Properties.CorrelationData},
			})
		}
		slices.Reverse(responses)
		require.NoError(t, errors.Join(b.PublishBatch(t.Context(), responses)...))
	})
}

func TestBrokerLimitsTheExpiryOfAllMessages(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind, shoal.WithLimits(shoal.Limits{MessageExpiryMaximum: 60}))
		s.absent(2, "away", "t/#")
		present := s.connect(2, "present")
		present.Subscribe(1, "t/#")
		expect := func(topic string, seconds uint32) {
			t.Helper()
			require.InDelta(t, seconds, present.ExpectPublish(topic, "m").Properties.MessageExpiryInterval.Value, 1)
		}
		pub := s.connect(0, "pub")
		for asked, limited := range map[uint32]uint32{10: 10, 1000: 60} {
			pub.PublishWith(&packets.Publish{
				TopicName: "t/asked", Payload: []byte("m"), QoS: 1,
				Properties: packets.Properties{MessageExpiryInterval: packets.Some(asked)},
			})
			expect("t/asked", limited)
		}

		conn, err := s.broker(1).Dial(t.Context())
		require.NoError(t, err)
		old := mqtttest.New(t, conn, packets.V311)
		will := &packets.Will{TopicName: "t/will", Payload: []byte("m"), QoS: 1}
		old.Connect(&packets.Connect{ClientID: "old", CleanStart: true, Will: will})
		old.PublishRetained(1, "t/retained", "m")
		expect("t/retained", 60)
		old.Close()
		expect("t/will", 60)

		m := shoal.Message{TopicName: "t/program", Payload: []byte("m"), QoS: 1}
		require.NoError(t, s.broker(0).Publish(t.Context(), m))
		require.NoError(t, s.broker(0).PublishBatch(t.Context(), []shoal.Message{m})[0])
		require.NoError(t, s.broker(0).Send(t.Context(), "present", m))
		for range 3 {
			expect("t/program", 60)
		}

		time.Sleep(62 * time.Second)
		returned := s.resume(1, "away")
		returned.Subscribe(1, "t/retained")
		returned.ExpectQuiet()
	})
}
