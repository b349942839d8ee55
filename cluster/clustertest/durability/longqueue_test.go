//go:build integration

package durability_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// The tests in this file and in longqueue_sweep_test.go are about queues that are only in a store.
// The quick tests have them for a single broker.

// watchedStore is a paged store that records the most entries that one read has returned.
type watchedStore struct {
	shoal.Storage
	longest atomic.Int64
}

func (*watchedStore) Paged(shoal.Storage) bool { return true }

func (w *watchedStore) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	var n int64
	return w.Storage.Scan(ctx, space, from, func(key, value []byte) error {
		n++
		if n > w.longest.Load() {
			w.longest.Store(n)
		}
		return fn(key, value)
	})
}

// simulation is a single broker, or three nodes, whose backlogs leave memory.
type simulation struct {
	t       *testing.T
	single  *shoal.Broker
	store   *watchedStore // of single
	cluster *clustertest.Cluster
}

func simulate(t *testing.T, place string, opts ...shoal.Option) *simulation {
	t.Helper()
	s := &simulation{t: t}
	opts = append([]shoal.Option{shoal.WithAnonymous(), shoal.WithBacklogWindow(15)}, opts...)
	options := clustertest.WithBroker(func(int) []shoal.Option { return opts })
	switch place {
	case "single":
		s.store = &watchedStore{Storage: memory.New()}
		var err error
		s.single, err = shoal.New(append(opts, shoal.WithStorage(s.store))...)
		require.NoError(t, err)
		require.NoError(t, s.single.Start(t.Context()))
		t.Cleanup(func() { require.NoError(t, s.single.Shutdown(context.Background())) })
	case "log":
		s.cluster = clustertest.New(t, 3, options, clustertest.WithDisk())
	default:
		store := clustertest.NewSharedStorage()
		store.Page()
		s.cluster = clustertest.New(t, 3, options, clustertest.WithSharedStorage(store))
	}
	return s
}

func inEachPlace(t *testing.T, test func(t *testing.T, s *simulation), opts ...shoal.Option) {
	t.Helper()
	for _, place := range longtest.Or(t, []string{"single"}, []string{"single", "log", "shared"}) {
		t.Run(place, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, simulate(t, place, opts...)) })
		})
	}
}

func (s *simulation) broker(node int) *shoal.Broker {
	if s.cluster == nil {
		return s.single
	}
	return s.cluster.Node(node).Broker()
}

func (s *simulation) connect(node int, id string) *mqtttest.Client {
	s.t.Helper()
	conn, err := s.broker(node).Dial(s.t.Context())
	require.NoError(s.t, err)
	c := mqtttest.New(s.t, conn, packets.V5)
	c.Timeout = time.Minute
	c.Connect(&packets.Connect{
		ClientID: id, Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](36000)},
	})
	return c
}

func (s *simulation) leave(node int, id string, qos packets.QoS, filters ...string) {
	s.t.Helper()
	c := s.connect(node, id)
	c.Subscribe(qos, filters...)
	c.Disconnect()
}

func numbered(i int) string { return strconv.Itoa(i) + strings.Repeat(" ", 300) }

// publish publishes the messages from one number up to another. expiry gives the Message Expiry
// Interval of each, and may be nil.
func (s *simulation) publish(qos packets.QoS, topic string, from, to int, expiry func(int) int) {
	s.t.Helper()
	c := s.connect(1, "publisher")
	for ; from < to; from += 100 {
		var list []*packets.Publish
		for i := from; i < min(to, from+100); i++ {
			p := &packets.Publish{TopicName: topic, QoS: qos, Payload: []byte(numbered(i))}
			if expiry != nil && expiry(i) > 0 {
				p.Properties.MessageExpiryInterval = packets.Some(uint32(expiry(i)))
			}
			c.PublishAsync(p)
			list = append(list, p)
		}
		c.Manual = true
		for range list {
			if qos == 1 {
				require.False(s.t, mqtttest.Expect[*packets.PubAck](c).ReasonCode.IsError())
			} else {
				require.False(s.t, mqtttest.Expect[*packets.PubRec](c).ReasonCode.IsError())
			}
		}
		for i := 0; qos == 2 && i < len(list); i++ {
			c.Send(&packets.PubRel{PacketID: list[i].PacketID})
		}
		for i := 0; qos == 2 && i < len(list); i++ {
			mqtttest.Expect[*packets.PubComp](c)
		}
	}
	c.Disconnect()
}

// settle waits until backlogs have left memory.
func settle() { time.Sleep(6 * time.Second) }

// receive returns the numbers of the messages that a client gets until none has come for a while.
func receive(t *testing.T, c *mqtttest.Client) (numbers []int) {
	t.Helper()
	c.Manual = true
	c.Timeout = 10 * time.Second
	for {
		p, err := c.TryNext()
		require.NoError(t, err)
		if p == nil {
			return numbers
		}
		switch p := p.(type) {
		case *packets.PubRel:
			c.Send(&packets.PubComp{PacketID: p.PacketID})
		case *packets.Publish:
			n, err := strconv.Atoi(strings.TrimSpace(string(p.Payload)))
			require.NoError(t, err)
			require.Equal(t, numbered(n), string(p.Payload))
			numbers = append(numbers, n)
			if p.QoS == 1 {
				c.Send(&packets.PubAck{PacketID: p.PacketID})
			} else {
				c.Send(&packets.PubRec{PacketID: p.PacketID})
			}
		}
	}
}

func between(from, to int) (numbers []int) {
	for i := from; i < to; i++ {
		numbers = append(numbers, i)
	}
	return numbers
}

// requirePages checks that no read has been much longer than a page.
func (s *simulation) requirePages() {
	s.t.Helper()
	if s.store != nil {
		require.Less(s.t, s.store.longest.Load(), int64(1100))
	}
}

func (s *simulation) backup(node int, during func()) *bytes.Buffer {
	s.t.Helper()
	var file bytes.Buffer
	_, err := s.broker(node).Backup(s.t.Context(), writerFunc(func(p []byte) (int, error) {
		if file.Len() == 0 && during != nil {
			during()
		}
		return file.Write(p)
	}), shoal.BackupOptions{})
	require.NoError(s.t, err)
	return &file
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

func (s *simulation) restore(file io.Reader) {
	s.t.Helper()
	_, err := s.broker(0).Restore(s.t.Context(), file, shoal.BackupOptions{TempDir: s.t.TempDir()})
	require.NoError(s.t, err)
}

func TestBackupOfALongQueueThatMoves(t *testing.T) {
	inEachPlace(t, func(t *testing.T, s *simulation) {
		const messages = 4000
		s.leave(0, "sub", 1, "t")
		s.publish(1, "t", 0, messages, nil)
		settle()
		file := s.backup(1, func() {
			c := s.connect(2, "sub")
			c.Manual = true
			c.Close()
		})
		s.requirePages()
		restored := simulate(t, "single")
		restored.restore(file)
		require.Equal(t, between(0, messages), receive(t, restored.connect(0, "sub")))
	})
}

func TestRestoreKeepsABodyShared(t *testing.T) {
	inEachPlace(t, func(t *testing.T, s *simulation) {
		const sessions, size = 40, 500_000
		from := simulate(t, "single")
		for i := range sessions {
			from.leave(0, fmt.Sprint("sub", i), 1, "all", fmt.Sprint("own/", i))
			from.publish(1, fmt.Sprint("own/", i), 0, i%3, nil)
		}
		body := strings.Repeat("b", size)
		from.connect(0, "large").Publish(1, "all", body)
		file := from.backup(0, nil)
		require.Less(t, file.Len(), 2*size)
		s.restore(file)
		settle()
		if s.store != nil {
			stored := 0
			for _, space := range []string{"bodies", "session/sub0", "session/sub1"} {
				require.NoError(t, s.store.Scan(t.Context(), space, nil, func(_, value []byte) error {
					stored += len(value)
					return nil
				}))
			}
			require.InDelta(t, size, stored, size/10)
		}
		s.publish(1, "all", 7, 8, nil)
		for i := range sessions {
			c := s.connect(i%3, fmt.Sprint("sub", i))
			for n := range i % 3 {
				c.ExpectPublish(fmt.Sprint("own/", i), numbered(n))
			}
			c.ExpectPublish("all", body)
			c.ExpectPublish("all", numbered(7))
		}
	})
}

// A small window must not take the protection against a shared store that loses its data.
func TestSmallWindowKeepsSmallBacklogsInMemory(t *testing.T) {
	engine.PageSmallSharedBacklogs.Store(false)
	defer engine.PageSmallSharedBacklogs.Store(true)
	synctest.Test(t, func(t *testing.T) {
		s := simulate(t, "shared")
		s.leave(0, "sub", 1, "t")
		s.publish(1, "t", 0, 100, nil)
		settle()
		require.Zero(t, s.broker(0).Metrics().BacklogBytes)
	})
}
