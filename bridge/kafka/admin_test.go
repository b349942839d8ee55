package kafka_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// start starts a broker with a bridge, which need not have a rule in Out.
func start(t *testing.T, cfg kafka.Config, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly(), shoal.WithAnonymous(),
		shoal.WithBridge(kafka.New(cfg)))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { bridgetest.Stop(t, b) })
	return b
}

func publish(t *testing.T, b *shoal.Broker, topic string, n int) {
	t.Helper()
	for i := range n {
		m := shoal.Message{TopicName: topic, Payload: []byte(strconv.Itoa(i)), QoS: 1}
		require.NoError(t, b.Publish(t.Context(), m))
	}
}

// collect subscribes to a filter, and returns a function that waits for the next message.
func collect(t *testing.T, b *shoal.Broker, filter string) (next func() shoal.Message) {
	t.Helper()
	sub, err := b.Subscribe(t.Context(), []string{filter}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	return func() shoal.Message {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), bridgetest.Patience)
		defer cancel()
		m, err := sub.Next(ctx)
		require.NoError(t, err)
		return m
	}
}

// awaitProblem waits until the problem in the status has all texts. Without any, it waits until
// there is no problem.
func awaitProblem(t *testing.T, b *shoal.Broker, texts ...string) {
	t.Helper()
	var problem string
	defer func() { t.Log("the problem:", problem) }() // also if the test fails
	bridgetest.Eventually(t, fmt.Sprintf("the problem has %q", texts), func() bool {
		problem = b.Bridges()[0].Problem
		lacks := func(text string) bool { return !strings.Contains(problem, text) }
		return (problem == "") == (len(texts) == 0) && !slices.ContainsFunc(texts, lacks)
	})
}

// awaitOffsets waits until a group has committed offsets for both partitions of its topic.
func awaitOffsets(t *testing.T, f *far, group string) {
	t.Helper()
	bridgetest.Eventually(t, "both partitions have an offset", func() bool {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group = group
		resp, err := req.RequestWith(t.Context(), f.cl)
		return err == nil && len(resp.Topics) == 1 && len(resp.Topics[0].Partitions) == 2
	})
}

func deleteTopic(t *testing.T, f *far, name string) {
	t.Helper()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames = []string{name}
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(t.Context(), f.cl)
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(resp.Topics[0].ErrorCode))
}

// strictFake starts a simulated Kafka server that creates no topics by itself.
func strictFake(t *testing.T) (*kfake.Cluster, []string) {
	t.Helper()
	c, err := kfake.NewCluster(kfake.NumBrokers(1))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c, c.ListenAddrs()
}

// refuseWrites makes a simulated Kafka answer all records for a topic with an error, until fix.
func refuseWrites(c *kfake.Cluster, topic string, with *kerr.Error) (fix func()) {
	var mended atomic.Bool
	id := c.TopicInfo(topic).TopicID
	c.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		req := r.(*kmsg.ProduceRequest)
		if mended.Load() || !slices.ContainsFunc(req.Topics,
			func(t kmsg.ProduceRequestTopic) bool { return t.TopicID == id }) {
			return nil, nil, false
		}
		resp := req.ResponseKind().(*kmsg.ProduceResponse)
		for _, t := range req.Topics {
			answer := kmsg.ProduceResponseTopic{TopicID: t.TopicID}
			for _, p := range t.Partitions {
				code := kerr.NotLeaderForPartition.Code // the client sends these again
				if t.TopicID == id {
					code = with.Code
				}
				answer.Partitions = append(answer.Partitions,
					kmsg.ProduceResponseTopicPartition{Partition: p.Partition, ErrorCode: code})
			}
			resp.Topics = append(resp.Topics, answer)
		}
		return resp, nil, true
	})
	return func() { mended.Store(true) }
}

// A kafkaCase needs a Kafka that creates no topics by itself. It shares that with other cases.
type kafkaCase func(t *testing.T, brokers []string)

// kafkaCases run against the simulated Kafka, and in TestStrictKafka against the real one.
var kafkaCases = map[string]kafkaCase{
	"typo in a topic": typoInATopic, "only topic is missing": onlyTopicIsMissing,
	"time and ID": timeAndID, "stream processor": streamProcessor, "real loop": realLoop,
	"loop of two bridges": loopOfTwoBridges, "event of a large message": eventOfALargeMessage,
	"created again": createdAgain, "aborted transaction": abortedTransaction,
	"topic to read is missing": topicToReadIsMissing, "invalid topic": invalidTopic,
	"hand over": handOver, "deleted unread": deletedUnread, "compressed backlog": compressedBacklog,
}

// together runs cases at the same time, because they mostly wait.
func together(t *testing.T, brokers []string, cases map[string]kafkaCase) {
	var wg sync.WaitGroup
	for name, test := range cases {
		wg.Go(func() { t.Run(name, func(t *testing.T) { test(t, brokers) }) })
	}
	wg.Wait()
}

func TestCasesWithTheFake(t *testing.T) {
	t.Parallel()
	_, brokers := strictFake(t)
	cases := maps.Clone(kafkaCases)
	if !longtest.Enabled(t) {
		delete(cases, "hand over") // it waits ten seconds for Kafka to rebalance
	}
	together(t, brokers, cases)
}
