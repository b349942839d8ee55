//go:build integration

package kafka_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
)

// limits runs the tests of what only a real Kafka enforces. They mostly wait, and so run at the
// same time.
func limits(t *testing.T, brokers []string) {
	together(t, brokers, map[string]kafkaCase{
		"only what fails alone is refused": refusedAlone, "denied topic": deniedTopic,
		"start of a group": startOfGroup, "recreated topic": recreatedTopic,
	})
}

func refusedAlone(t *testing.T, brokers []string) {
	admin := open(t, brokers)
	createTopic(t, admin, "small", "max.message.bytes=65536")
	createTopic(t, admin, "large", "max.message.bytes=4000000")
	createTopic(t, admin, "compacted", "cleanup.policy=compact")
	f := open(t, brokers, "small", "large", "compacted")
	b := bridgetest.Start(t, kafka.New(kafka.Config{Brokers: brokers, Out: []kafka.Out{
		{Filters: []string{"small", "large", "compacted"}, Topic: "${1}"},
		{Filters: []string{"keyless"}, Topic: "compacted", Key: kafka.NoKey},
	}}), shoal.WithLimits(shoal.Limits{MaximumPacketSize: 4 << 20}))
	publish := func(topic string, number, size int) {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: topic, QoS: 1, Payload: fmt.Appendf(nil, "%d %s", number, make([]byte, size)),
		}))
	}
	const n = 500
	for i := range n {
		publish("small", i, 1000)
		publish("compacted", i, 0)
		if i == n/2 {
			publish("small", -1, 300_000)
			publish("keyless", -1, 0) // a compacted topic needs keys
		}
	}
	publish("large", 0, 2_000_000)
	bridgetest.Eventually(t, "all are sent", func() bool { return b.Bridges()[0].Queued == 0 })
	require.Equal(t, 2, b.Bridges()[0].DeadLetters)
	numbers := make(map[string][]int)
	for _, r := range f.await(t, 2*n+1) {
		text, _, _ := strings.Cut(string(r.Value), " ")
		i, err := strconv.Atoi(text)
		require.NoError(t, err)
		numbers[r.Topic] = append(numbers[r.Topic], i)
	}
	for topic, count := range map[string]int{"small": n, "compacted": n, "large": 1} {
		require.Zero(t, inOrder(t, topic, numbers[topic], count), "repetitions")
	}
}

func deniedTopic(t *testing.T, brokers []string) {
	admin := open(t, brokers)
	createTopic(t, admin, "denied")
	createTopic(t, admin, "allowed")
	req := kmsg.NewPtrCreateACLsRequest()
	req.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: "denied",
		ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral, Principal: "User:*", Host: "*",
		Operation: kmsg.ACLOperationWrite, PermissionType: kmsg.ACLPermissionTypeDeny,
	}}
	resp, err := req.RequestWith(t.Context(), admin.cl)
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(resp.Results[0].ErrorCode))
	bridgetest.Eventually(t, "the ACL is in force", func() bool {
		return admin.cl.ProduceSync(t.Context(), &kgo.Record{Topic: "denied"}).FirstErr() != nil
	})

	f := open(t, brokers, "allowed")
	b := bridgetest.Start(t, kafka.New(kafka.Config{Brokers: brokers, Out: []kafka.Out{
		{Filters: []string{"t/+"}, Topic: "${2}"},
	}}))
	for range 10 {
		for _, topic := range []string{"t/denied", "t/allowed"} {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}))
		}
	}
	bridgetest.Eventually(t, "all are sent", func() bool { return b.Bridges()[0].Queued == 0 })
	require.Len(t, f.await(t, 10), 10)
	require.Equal(t, 10, b.Bridges()[0].DeadLetters)
	require.NoError(t, b.Bridges()[0].Err)

	// If the bridge has no other topic, the messages wait until the ACL is corrected.
	b = bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, Out: []kafka.Out{{Filters: []string{"fixed"}, Topic: "denied"}},
	}))
	publish(t, b, "fixed", 1)
	awaitProblem(t, b, "TOPIC_AUTHORIZATION_FAILED", `"denied"`)
	require.Equal(t, 1, b.Bridges()[0].Queued)
	require.Zero(t, b.Bridges()[0].DeadLetters)
}

// A topic that is deleted and created again has another ID.
func recreatedTopic(t *testing.T, brokers []string) {
	const topic = "recreated"
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, Out: []kafka.Out{{Filters: []string{"a"}, Topic: topic}},
		In: []kafka.In{{Topics: []string{topic}, Group: topic, Topic: "in", FromStart: true}},
	}))
	send := func() {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "a", QoS: 1}))
		bridgetest.Eventually(t, "it is sent", func() bool { return b.Bridges()[0].Queued == 0 })
	}
	send()
	deleteTopic(t, admin, topic)
	createTopic(t, admin, topic)
	bridgetest.Eventually(t, "the new topic takes records", func() bool {
		// A client keeps the first ID that it learns, which may still be that of the old topic.
		cl, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
		require.NoError(t, err)
		defer cl.Close()
		return cl.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).FirstErr() == nil
	})
	send()
	require.Zero(t, b.Metrics().Dropped[shoal.DropRefused])
	bridgetest.Eventually(t, "its record is read", func() bool { return b.Bridges()[0].Published > 0 })
}

// A new group omits old records. It gets all that are written after its first start, even while the
// bridge is stopped, and also in new partitions.
func startOfGroup(t *testing.T, brokers []string) {
	const topic, group = "commands", "new-group"
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	produce := func(partition int32, value string) {
		cl, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.UnknownTopicRetries(-1),
			kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.NoError(t, err)
		defer cl.Close()
		bridgetest.Eventually(t, "the partition exists", func() bool {
			return cl.ProduceSync(t.Context(), &kgo.Record{
				Topic: topic, Partition: partition, Key: []byte(value), Value: []byte(value),
			}).FirstErr() == nil
		})
	}
	start := func() *shoal.Broker {
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
			shoal.WithBridge(kafka.New(kafka.Config{
				Brokers: brokers,
				In: []kafka.In{{
					Topics: []string{topic}, Group: group, Topic: "in/${key}",
					Retain: true,
				}},
			})))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
		return b
	}
	produce(0, "old")
	produce(1, "old")
	b := start()
	awaitOffsets(t, admin, group)
	bridgetest.Stop(t, b)

	req := kmsg.NewPtrCreatePartitionsRequest()
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 3}}
	resp, err := req.RequestWith(t.Context(), admin.cl)
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(resp.Topics[0].ErrorCode))
	produce(1, "a")
	produce(2, "b")
	// The messages are retained, so it does not matter if they precede the subscription.
	sub, err := start().Subscribe(t.Context(), []string{"in/#"}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), bridgetest.Patience)
	defer cancel()
	for got := make(map[string]bool); len(got) < 2; {
		m, err := sub.Next(ctx)
		require.NoError(t, err)
		require.NotEqual(t, "old", string(m.Payload))
		got[m.TopicName] = true
	}
}
