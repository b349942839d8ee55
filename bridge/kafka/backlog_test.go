package kafka_test

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func reading(brokers []string, topic string) kafka.Config {
	return kafka.Config{Brokers: brokers, In: []kafka.In{{
		Topics: []string{topic}, Group: topic, Topic: "in", FromStart: true,
	}}}
}

// write writes n compressed records to each of the first partitions of a topic.
func write(t *testing.T, brokers []string, topic string, partitions int32, n int, value []byte) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	require.NoError(t, err)
	defer cl.Close()
	var records []*kgo.Record
	for p := range partitions {
		for i := range n {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: []byte(strconv.Itoa(i)), Value: value})
		}
	}
	require.NoError(t, cl.ProduceSync(t.Context(), records...).FirstErr())
}

func awaitPublished(t *testing.T, b *shoal.Broker, n uint64) {
	t.Helper()
	bridgetest.Eventually(t, "the records are published", func() bool { return b.Bridges()[0].Published >= n })
	require.Equal(t, n, b.Bridges()[0].Published)
}

// One broker of the group refuses all records after its first, because a queue is full.
func handOver(t *testing.T, brokers []string) {
	const topic = "hand-over"
	createTopic(t, open(t, brokers), topic)
	stuck := start(t, reading(brokers, topic), shoal.WithRefuseWhenFull("s"), shoal.WithLimits(shoal.Limits{QueuedMessages: 1}))
	sub, err := stuck.Subscribe(t.Context(), []string{"in"}, shoal.SubscribeOptions{Name: "s", AcknowledgeByHand: true})
	require.NoError(t, err)
	write(t, brokers, topic, 2, 10, nil)
	awaitProblem(t, stuck, "wait in kafka")
	healthy := start(t, reading(brokers, topic))
	awaitProblem(t, stuck, "other nodes")
	awaitPublished(t, healthy, 19)
	if !longtest.Enabled(t) {
		return // the first broker joins again only after a pause
	}

	require.NoError(t, sub.Remove())
	awaitProblem(t, stuck)
	bridgetest.Stop(t, healthy)
	write(t, brokers, topic, 2, 1, nil)
	awaitPublished(t, stuck, 3)
}

func deletedUnread(t *testing.T, brokers []string) {
	const topic = "deleted-unread"
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	cfg := reading(brokers, topic)
	cfg.In[0].FromStart = false
	b := start(t, cfg)
	awaitOffsets(t, admin, topic)
	bridgetest.Stop(t, b)
	write(t, brokers, topic, 1, 1000, nil)
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{
		Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 900}},
	}}
	_, err := req.RequestWith(t.Context(), admin.cl)
	require.NoError(t, err)
	b = start(t, cfg)
	awaitPublished(t, b, 100)
	require.EqualValues(t, 900, b.Metrics().Dropped[shoal.DropExpired])
	awaitProblem(t, b, "deleted 900 records", topic)
}

// Each record comes once, although the reader discards most of each answer and asks again.
func compressedBacklog(t *testing.T, brokers []string) {
	const topic = "compressed"
	createTopic(t, open(t, brokers), topic)
	write(t, brokers, topic, 2, 2000, make([]byte, 10_000))
	b := start(t, reading(brokers, topic))
	awaitPublished(t, b, 4000)
	require.Empty(t, b.Metrics().Dropped)
}

func TestCompressedBacklogNeedsLittleMemory(t *testing.T) {
	t.Parallel()
	if alone.Rerun(t) {
		return
	}
	_, brokers := fake(t, "in")
	write(t, brokers, "in", 3, 7000, bytes.Repeat([]byte("reading "), 1250))
	before := alone.Heap(t)
	b := start(t, reading(brokers, "in"))
	bridgetest.Eventually(t, "the records are published", func() bool {
		require.Less(t, alone.Heap(t)-before, int64(80<<20))
		return b.Bridges()[0].Published == 21_000
	})
	require.Empty(t, b.Bridges()[0].Problem)
}
