package kafka_test

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/memory"
)

// source returns a topic for bridgetest.RunInbound.
func source(t *testing.T, brokers []string) bridgetest.Source {
	topic := fmt.Sprint("source-", crc32.ChecksumIEEE([]byte(t.Name())))
	f := open(t, brokers)
	createTopic(t, f, topic)
	return bridgetest.Source{
		Bridge: func(_ testing.TB, prefix string) shoal.Bridge {
			return kafka.New(kafka.Config{Brokers: brokers, In: []kafka.In{{
				Topics: []string{topic}, Group: topic, Topic: prefix + "${header:name}", Retain: true,
			}}})
		},
		Send: func(t testing.TB, name, payload string) {
			f.send(t, &kgo.Record{
				Topic: topic, Key: []byte("in order"), Value: []byte(payload),
				Headers: []kgo.RecordHeader{{Key: "name", Value: []byte(name)}},
			})
		},
	}
}

func TestInboundFromTheFake(t *testing.T) {
	t.Parallel()
	bridgetest.RunInbound(t, func(t *testing.T) bridgetest.Source {
		c, brokers := strictFake(t)
		s := source(t, brokers)
		if !longtest.Enabled(t) {
			return s // TestCannotConnect is the quick form of Away
		}
		var away atomic.Bool
		c.Control(func(kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			return nil, net.ErrClosed, away.Load()
		})
		s.Away = func(testing.TB) { away.Store(true) }
		s.Back = func(testing.TB) { away.Store(false) }
		return s
	})
}

// A stream processor keeps the headers of its input, among them the name of the bridge.
func streamProcessor(t *testing.T, brokers []string) {
	admin := open(t, brokers)
	createTopic(t, admin, "stream.readings")
	createTopic(t, admin, "stream.commands")
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers,
		Out:     []kafka.Out{{Filters: []string{"#"}, Topic: "stream.${1}"}},
		In: []kafka.In{
			{Topics: []string{"stream.commands"}, Group: "commands", Topic: "commands/1", FromStart: true},
			{Topics: []string{"stream.readings"}, Group: "echo", FromStart: true},
			{Topics: []string{"stream.readings"}, Group: "copy", Topic: "copy/1", FromStart: true},
		},
	}))
	command, copied := collect(t, b, "commands/#"), collect(t, b, "copy/#")
	publish(t, b, "readings/1", 20)
	for _, r := range open(t, brokers, "stream.readings").await(t, 20) {
		admin.send(t, &kgo.Record{Topic: "stream.commands", Key: r.Key, Value: r.Value, Headers: r.Headers})
	}
	for i := range 20 {
		require.Equal(t, strconv.Itoa(i), string(command().Payload))
		require.Equal(t, strconv.Itoa(i), string(copied().Payload))
	}
	bridgetest.Eventually(t, "the echoes are counted", func() bool {
		return b.Metrics().Dropped[shoal.DropRefused] == 20
	})
	require.EqualValues(t, 40, b.Bridges()[0].Published)
}

// The application publishes again what comes from Kafka, as a message rule
// could.
func realLoop(t *testing.T, brokers []string) {
	createTopic(t, open(t, brokers), "loop")
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers, Out: []kafka.Out{{Filters: []string{"out"}, Topic: "loop"}},
		In: []kafka.In{{Topics: []string{"loop"}, Group: "loop", Topic: "in", FromStart: true}},
	}))
	next := collect(t, b, "in")
	publish(t, b, "out", 1)
	for range 16 {
		m := next()
		m.TopicName = "out"
		require.NoError(t, b.Publish(t.Context(), m))
	}
	bridgetest.Eventually(t, "the loop is cut", func() bool {
		return b.Metrics().Dropped[shoal.DropRefused] == 1
	})
	require.EqualValues(t, 16, b.Bridges()[0].Published)
}

// Each bridge takes what the other one has published, and reads what the other one has written.
func loopOfTwoBridges(t *testing.T, brokers []string) {
	createTopic(t, open(t, brokers), "two")
	writer := kafka.New(kafka.Config{
		Name: "writer", Brokers: brokers, Out: []kafka.Out{{Filters: []string{"t"}, Topic: "two"}},
	})
	reader := kafka.New(kafka.Config{
		Name: "reader", Brokers: brokers,
		In: []kafka.In{{Topics: []string{"two"}, Group: "two", Topic: "t", FromStart: true}},
	})
	b := bridgetest.Start(t, reader, shoal.WithBridge(writer))
	publish(t, b, "t", 1)
	bridgetest.Eventually(t, "the loop is cut", func() bool {
		require.LessOrEqual(t, b.Bridges()[0].Published, uint64(16))
		return b.Metrics().Dropped[shoal.DropRefused] == 1
	})
}

// The group starts at the end of a topic, but not at the end of the topic that replaces it.
func createdAgain(t *testing.T, brokers []string) {
	const topic = "again"
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	for i := range 20 {
		admin.send(t, &kgo.Record{Topic: topic, Key: []byte{byte(i)}, Value: []byte("old")})
	}
	b := start(t, kafka.Config{
		Brokers: brokers, In: []kafka.In{{Topics: []string{topic}, Group: topic, Topic: "in"}},
	})
	next := collect(t, b, "in")
	awaitOffsets(t, admin, topic)
	deleteTopic(t, admin, topic)
	createTopic(t, admin, topic)
	var records []*kgo.Record
	for i := range 100 {
		records = append(records, &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte(strconv.Itoa(i))})
	}
	open(t, brokers).send(t, records...)
	for i := range 100 {
		require.Equal(t, strconv.Itoa(i), string(next().Payload))
	}
	awaitProblem(t, b)
}

func abortedTransaction(t *testing.T, brokers []string) {
	const topic = "transactions"
	createTopic(t, open(t, brokers), topic)
	cl, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.TransactionalID(topic))
	require.NoError(t, err)
	defer cl.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit, kgo.TryAbort} {
		require.NoError(t, cl.BeginTransaction())
		r := &kgo.Record{Topic: topic, Key: []byte("k"), Value: fmt.Append(nil, end)}
		require.NoError(t, cl.ProduceSync(t.Context(), r).FirstErr())
		require.NoError(t, cl.EndTransaction(t.Context(), end))
	}
	held := make(chan struct{})
	release := sync.OnceFunc(func() { close(held) })
	defer release()
	b := start(t, kafka.Config{Brokers: brokers, In: []kafka.In{{
		Topics: []string{topic}, Group: topic, Topic: "in", FromStart: true, Retain: true,
	}}}, shoal.WithStorage(heldStore{memory.New(), held}))
	next := collect(t, b, "in")
	bridgetest.Eventually(t, "three records and their markers are behind", func() bool { return b.Bridges()[0].Lag == 6 })
	release()
	require.Equal(t, "true", string(next().Payload))
	bridgetest.Eventually(t, "nothing is behind", func() bool { return b.Bridges()[0].Lag == 0 })
	require.EqualValues(t, 1, b.Bridges()[0].Published)
}

// heldStore delays the commits of the message "true" until a channel is closed.
type heldStore struct {
	shoal.Storage
	held chan struct{}
}

func (s heldStore) Commit(ctx context.Context, ops []shoal.Op) error {
	if slices.ContainsFunc(ops, func(op shoal.Op) bool { return bytes.Contains(op.Value, []byte("true")) }) {
		<-s.held
	}
	return s.Storage.Commit(ctx, ops)
}

func topicToReadIsMissing(t *testing.T, brokers []string) {
	const topic = "late"
	b := start(t, kafka.Config{
		Brokers: brokers, In: []kafka.In{{Topics: []string{topic}, Group: topic, Topic: "in"}},
	})
	next := collect(t, b, "in")
	awaitProblem(t, b, "UNKNOWN_TOPIC_OR_PARTITION", `"late"`)
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	admin.send(t, &kgo.Record{Topic: topic, Value: []byte("first")})
	require.Equal(t, "first", string(next().Payload))
	awaitProblem(t, b)
}

// The dead letter says where its record is.
func invalidTopic(t *testing.T, brokers []string) {
	const topic = "invalid"
	admin := open(t, brokers)
	createTopic(t, admin, topic)
	keys := []string{"", "a/#", "\xff\x00", strings.Repeat("x", 70_000), "this/has/too/many/levels"}
	for _, key := range keys {
		admin.send(t, &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte("kept")})
	}
	b := start(t, kafka.Config{Brokers: brokers, In: []kafka.In{{
		Topics: []string{topic}, Group: topic, Topic: "${key}", FromStart: true,
	}}}, shoal.WithLimits(shoal.Limits{TopicLevels: 4}))
	bridgetest.Eventually(t, "all are kept", func() bool { return b.Bridges()[0].DeadLetters == len(keys) })
	page, err := b.DeadLettersPage(t.Context(), shoal.DeadLetterQuery{Bridge: "kafka", Payloads: true}, shoal.Paging{})
	require.NoError(t, err)
	require.Len(t, page.Items, len(keys))
	for _, l := range page.Items {
		require.Equal(t, "kept", string(l.Message.Payload))
		require.Regexp(t, `topic invalid, partition \d, offset \d`, l.Reason)
	}
}

func TestRecordsCannotChooseATenant(t *testing.T) {
	t.Parallel()
	for template, want := range map[string]string{
		"$shoal/tenant/acme/cmd/${key}": "", "$shoal/tenant/${topic}/${key}": "", "${key}": "",
		"$shoal/tenant/${key}/cmd":        "must not choose the tenant",
		"$shoal/tenant/acme${header:a}/x": "must not choose the tenant",
		"$shoal/${key}":                   "must not choose the tenant",
		"$SYS/${key}":                     "start with $",
		"$shoal/tenant/acme/$SYS/${key}":  "start with $",
	} {
		_, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithBridge(kafka.New(kafka.Config{
			Brokers: []string{"127.0.0.1:1"}, In: []kafka.In{{Topics: []string{"a"}, Group: "g", Topic: template}},
		})))
		if want == "" {
			require.NoError(t, err, template)
		} else {
			require.ErrorContains(t, err, want, template)
		}
	}
}

// Kafka gives the partitions of a killed node to the others after this time.
func TestSessionTimeout(t *testing.T) {
	t.Parallel()
	c, brokers := fake(t, "in")
	var timeout atomic.Int32
	c.ControlKey(int16(kmsg.JoinGroup), func(r kmsg.Request) (kmsg.Response, error, bool) {
		timeout.Store(r.(*kmsg.JoinGroupRequest).SessionTimeoutMillis)
		return nil, nil, false
	})
	start(t, kafka.Config{Brokers: brokers, In: []kafka.In{{Topics: []string{"in"}, Group: "g"}}})
	bridgetest.Eventually(t, "the bridge joins", func() bool { return timeout.Load() > 0 })
	require.LessOrEqual(t, timeout.Load(), int32(10_000))
}

func TestKafkaDemandsALongerSession(t *testing.T) {
	t.Parallel()
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "in"),
		kfake.GroupMinSessionTimeout(30*time.Second))
	require.NoError(t, err)
	t.Cleanup(c.Close)
	open(t, c.ListenAddrs()).send(t, &kgo.Record{Topic: "in"})
	b := start(t, kafka.Config{Brokers: c.ListenAddrs(), In: []kafka.In{{
		Topics: []string{"in"}, Group: "g", Topic: "in", FromStart: true,
	}}})
	bridgetest.Eventually(t, "it is read", func() bool { return b.Bridges()[0].Published == 1 })
}
