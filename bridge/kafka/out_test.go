package kafka_test

import (
	"encoding/json"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/kafka"
)

// More messages for a missing topic than the bridge may leave unacknowledged do not stop the others.
func typoInATopic(t *testing.T, brokers []string) {
	admin := open(t, brokers)
	createTopic(t, admin, "typo.good")
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, CreateTopics: true, Timeout: 2 * time.Second,
		Out: []kafka.Out{{Filters: []string{"+"}, Topic: "typo.${1}"}},
	}))
	publish(t, b, "godo", 1100)
	publish(t, b, "good", 100)
	open(t, brokers, "typo.good").await(t, 100)
	bridgetest.Eventually(t, "the others are dead letters", func() bool {
		return b.Bridges()[0].DeadLetters == 1100
	})
	awaitProblem(t, b, "UNKNOWN_TOPIC_OR_PARTITION", `"typo.godo"`)
	createTopic(t, admin, "typo.godo")
	bridgetest.Eventually(t, "they are sent", func() bool { return b.Bridges()[0].DeadLetters == 0 })
	require.Len(t, open(t, brokers, "typo.godo").await(t, 1100), 1100)
}

// With one topic, nothing would be gained by dead letters, so the messages keep their order.
func onlyTopicIsMissing(t *testing.T, brokers []string) {
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, CreateTopics: true, Timeout: 2 * time.Second,
		Out: []kafka.Out{{Filters: []string{"a"}, Topic: "only"}},
	}))
	publish(t, b, "a", 20)
	awaitProblem(t, b, "UNKNOWN_TOPIC_OR_PARTITION", `"only"`)
	createTopic(t, open(t, brokers), "only")
	for i, r := range open(t, brokers, "only").await(t, 20) {
		require.Equal(t, strconv.Itoa(i), string(r.Value))
	}
	awaitProblem(t, b)
	require.Zero(t, b.Bridges()[0].SetAside)
}

// deniedBesideAnother needs the topics "beside.allowed" and "beside.denied".
func deniedBesideAnother(t *testing.T, brokers []string, allow func()) {
	b := bridgetest.Start(t, kafka.New(kafka.Config{Brokers: brokers, Out: []kafka.Out{
		{Filters: []string{"a"}, Topic: "beside.allowed"},
		{Filters: []string{"a"}, Topic: "beside.denied"},
	}}))
	publish(t, b, "a", 100)
	awaitProblem(t, b, "TOPIC_AUTHORIZATION_FAILED", `"beside.denied"`)
	allow()
	bridgetest.Eventually(t, "all are sent", func() bool {
		st := b.Bridges()[0]
		return st.Queued == 0 && st.DeadLetters == 0
	})
	require.Zero(t, b.Bridges()[0].Restarts)
	require.Len(t, open(t, brokers, "beside.allowed").await(t, 100), 100)
	require.Len(t, open(t, brokers, "beside.denied").await(t, 100), 100)
}

func TestDeniedTopicBesideAnother(t *testing.T) {
	t.Parallel()
	c, brokers := fake(t, "beside.allowed", "beside.denied")
	deniedBesideAnother(t, brokers, refuseWrites(c, "beside.denied", kerr.TopicAuthorizationFailed))
}

// tooFewReplicas needs the topic "replicas", which takes no records until fix.
func tooFewReplicas(t *testing.T, brokers []string, fix func()) {
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, Timeout: time.Second,
		Out: []kafka.Out{{Filters: []string{"a"}, Topic: "replicas"}},
	}))
	publish(t, b, "a", 10)
	awaitProblem(t, b, "overdue", "too few replicas", `"replicas"`)
	fix()
	require.Len(t, open(t, brokers, "replicas").await(t, 10), 10)
	awaitProblem(t, b)
}

func TestTooFewReplicas(t *testing.T) {
	t.Parallel()
	c, brokers := fake(t, "replicas")
	tooFewReplicas(t, brokers, refuseWrites(c, "replicas", kerr.NotEnoughReplicas))
}

func header(r *kgo.Record, name string) string {
	for _, h := range r.Headers {
		if h.Key == name {
			return string(h.Value)
		}
	}
	return ""
}

// A record has the time and the ID that another subscriber sees in its message.
func timeAndID(t *testing.T, brokers []string) {
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, CreateTopics: true,
		Out: []kafka.Out{{Filters: []string{"a"}, Topic: "stamped", Format: kafka.FormatJSON}},
	}))
	sub, err := b.Subscribe(t.Context(), []string{"a"},
		shoal.SubscribeOptions{QoS: 1, Name: "other", AcknowledgeByHand: true})
	require.NoError(t, err)
	publish(t, b, "a", 20)
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "a"}))
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "a"}))
	createTopic(t, open(t, brokers), "stamped")
	ids := make(map[string]bool)
	for _, r := range open(t, brokers, "stamped").await(t, 22) {
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		ids[header(r, "mqtt.id")] = true
		require.Equal(t, fmt.Sprintf("%x", m.ID()), header(r, "mqtt.id"))
		if m.QoS == 0 {
			continue // each subscriber gives it a time
		}
		require.Equal(t, m.Time().UnixMilli(), r.Timestamp.UnixMilli())
		var d document.Message
		require.NoError(t, json.Unmarshal(r.Value, &d))
		require.Equal(t, m.Time().UTC().Format(time.RFC3339Nano), d.Time)
	}
	require.Len(t, ids, 22)
}

// withoutAcks needs a Kafka that creates topics.
func withoutAcks(t *testing.T, brokers []string, topic string) {
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, CreateTopics: true, Acks: kafka.AcksNone, NotIdempotent: true,
		Partitioner: kafka.PartitionLeastBackup,
		Out:         []kafka.Out{{Filters: []string{"a"}, Topic: topic}},
	}))
	publish(t, b, "a", 1000)
	bridgetest.Eventually(t, "all are sent", func() bool { return b.Bridges()[0].Queued == 0 })
	open(t, brokers, topic).await(t, 1000)
}

// Kafka names the leader of a new partition before that leader takes records.
func TestWithoutAcksTheBridgeWaitsForTheLeader(t *testing.T) {
	t.Parallel()
	c, brokers := fake(t)
	var asked atomic.Int32
	const notYet = 3
	c.ControlKey(int16(kmsg.ListOffsets), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if asked.Add(1) > notYet {
			return nil, nil, false
		}
		req := r.(*kmsg.ListOffsetsRequest)
		resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		answer := kmsg.ListOffsetsResponseTopic{Topic: req.Topics[0].Topic}
		for _, p := range req.Topics[0].Partitions {
			answer.Partitions = append(answer.Partitions, kmsg.ListOffsetsResponseTopicPartition{
				Partition: p.Partition, ErrorCode: kerr.NotLeaderForPartition.Code,
			})
		}
		resp.Topics = append(resp.Topics, answer)
		return resp, nil, true
	})
	c.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if asked.Load() > notYet {
			return nil, nil, false
		}
		return nil, net.ErrClosed, true // as Kafka does if it cannot answer with an error
	})
	withoutAcks(t, brokers, "new")
}
