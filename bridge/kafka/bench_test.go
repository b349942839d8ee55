//go:build integration

package kafka_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// BenchmarkToKafka publishes QoS 1 messages on a hundred goroutines of the application. Kafka
// acknowledges them with all in-sync replicas, of which there is one. "without Kafka" publishes the
// same messages to a persistent subscription of the application, to measure the cost of publishing
// and of the session.
func BenchmarkToKafka(b *testing.B) {
	b.Run("kafka", func(b *testing.B) {
		k := testservers.Kafka(b)
		bridgetest.Benchmark(b, kafka.New(kafka.Config{
			Brokers: []string{k.Addr()}, CreateTopics: true,
			Out: []kafka.Out{{Filters: []string{"out/#"}, Topic: "out"}},
		}))
	})
	b.Run("without Kafka", func(b *testing.B) {
		sb, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), bridgetest.Wide())
		require.NoError(b, err)
		require.NoError(b, sb.Start(b.Context()))
		b.Cleanup(func() { bridgetest.Stop(b, sb) })
		sub, err := sb.Subscribe(b.Context(), []string{"out/#"},
			shoal.SubscribeOptions{QoS: 1, Name: "x", AcknowledgeByHand: true})
		require.NoError(b, err)
		var got atomic.Int64
		var reading sync.WaitGroup
		reading.Go(func() {
			for {
				m, err := sub.Next(b.Context())
				if err != nil {
					return
				}
				m.Acknowledge()
				got.Add(1)
			}
		})
		bridgetest.PublishAll(b, sb, func() bool { return got.Load() == int64(b.N) })
		require.NoError(b, sub.Close())
		reading.Wait()
	})
}

// BenchmarkFromKafka publishes existing records from Kafka with QoS 1 to one subscription of the
// application.
func BenchmarkFromKafka(b *testing.B) {
	k := testservers.Kafka(b)
	cl, err := kgo.NewClient(kgo.SeedBrokers(k.Addr()), kgo.AllowAutoTopicCreation(),
		kgo.UnknownTopicRetries(-1), kgo.MaxBufferedRecords(100_000))
	require.NoError(b, err)
	defer cl.Close()
	for i := range b.N {
		cl.Produce(b.Context(), &kgo.Record{
			Topic: "in", Key: fmt.Append(nil, i%100),
			Value: make([]byte, 100),
		}, nil)
	}
	require.NoError(b, cl.Flush(b.Context()))
	sb, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), bridgetest.Wide(), shoal.WithBridge(kafka.New(kafka.Config{
		Brokers: []string{k.Addr()}, In: []kafka.In{{
			Topics: []string{"in"}, Group: "g",
			Topic: "in/${key}", FromStart: true,
		}},
	})))
	require.NoError(b, err)
	var subscription *shoal.Subscription
	require.NoError(b, sb.Start(b.Context()))
	b.Cleanup(func() { bridgetest.Stop(b, sb) })
	subscription, err = sb.Subscribe(b.Context(), []string{"in/#"},
		shoal.SubscribeOptions{QoS: 1, Buffer: b.N + 1, BufferBytes: 4 << 30})
	require.NoError(b, err)
	_, err = subscription.Next(b.Context())
	require.NoError(b, err)
	b.ResetTimer()
	report := bridgetest.Measure(b)
	for range b.N - 1 {
		_, err := subscription.Next(b.Context())
		require.NoError(b, err)
	}
	report()
}
