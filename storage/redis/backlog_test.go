//go:build integration

package redis_test

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/redis"
)

// aloneAndInACluster runs a test with a single broker and with three nodes, which have a window of
// two messages. start starts them on the data in server.
func aloneAndInACluster(t *testing.T,
	test func(t *testing.T, server *testservers.Server, start func() *nodes),
) {
	t.Helper()
	options := []shoal.Option{
		shoal.WithBacklogWindow(2), shoal.WithRefusalCodes(),
		shoal.WithLimits(shoal.Limits{QueuedBytes: 64 << 20}), // so that one queue can fill Redis
	}
	t.Run("alone", func(t *testing.T) {
		t.Parallel()
		server := testservers.Redis(t, "--appendfsync", "no")
		test(t, server, func() *nodes {
			b, err := shoal.New(append([]shoal.Option{
				shoal.WithAnonymous(), shoal.WithWriteDelay(-1),
				shoal.WithStorage(redis.Open("redis://" + server.Addr())),
			}, options...)...)
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			c := &nodes{t: t, redis: server, brokers: []*shoal.Broker{b}}
			t.Cleanup(c.stop)
			return c
		})
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		server := testservers.Redis(t, "--appendfsync", "no")
		test(t, server, func() *nodes { return startNodes(t, server, 3, options...) })
	})
}

const bodySize = 50_000

func body(i int) string { return fmt.Sprint(i, strings.Repeat(".", bodySize)) }

// The sessions of all nodes share the bodies of their backlogs, even after a restart, and the last
// one to get a message frees its memory.
func TestBacklogsShareTheirBodies(t *testing.T) {
	longtest.Only(t, "it writes large backlogs")
	t.Parallel()
	aloneAndInACluster(t, func(t *testing.T, server *testservers.Server, start func() *nodes) {
		const sessions, messages = 6, 20
		c := start()
		do := console(t, server.Addr())
		for i := range sessions {
			sub := c.connect(i, strconv.Itoa(i), true)
			sub.Subscribe(1, "t")
			sub.Disconnect()
		}
		pub := c.connect(0, "pub", true)
		for i := range messages {
			require.Equal(t, packets.Success, pub.Publish(1, "t", body(i)))
		}
		pub.Disconnect()
		c.stop()
		c = start()
		for i := range sessions {
			require.InEpsilon(t, messages*bodySize, storedBytes(t, do), 0.3)
			if i%3 == 1 {
				c.connect(i+1, strconv.Itoa(i), true) // ends the session
				continue
			}
			sub := c.connect(i+1, strconv.Itoa(i), false)
			for n := range messages {
				sub.ExpectPublish("t", body(n))
			}
			sub.ExpectQuiet()
		}
		require.Eventually(t, func() bool { return storedBytes(t, do) < bodySize }, timelimit.Of(30*time.Second),
			20*time.Millisecond)
	})
}

// With its default limits, a queue takes only a part of maxmemory.
func TestForgottenSessionDoesNotFillRedis(t *testing.T) {
	longtest.Only(t, "it writes until Redis is full")
	t.Parallel()
	server := testservers.Redis(t, "--appendfsync", "no", "--maxmemory", "80mb")
	c := startNodes(t, server, 1, shoal.WithBacklogWindow(2))
	sub := c.connect(0, "forgotten", true)
	sub.Subscribe(1, "#")
	sub.Disconnect()
	pub := c.connect(0, "pub", true)
	for n := range 2000 { // 100 MB
		require.False(t, pub.Publish(1, "t", body(n)).IsError())
	}
	client, err := c.brokers[0].Client(t.Context(), "forgotten", shoal.ClientOptions{})
	require.NoError(t, err)
	require.InDelta(t, 22<<20, client.QueuedBytes, 6<<20)
}

// When Redis has no memory left, publishers are refused. A subscriber can connect, also to another
// node, and gets every message that was accepted. Then messages are accepted again.
func TestFullRedisCanBeDrained(t *testing.T) {
	longtest.Only(t, "it writes until Redis is full")
	t.Parallel()
	aloneAndInACluster(t, func(t *testing.T, server *testservers.Server, start func() *nodes) {
		c := start()
		do := console(t, server.Addr())
		sub := c.connect(0, "sub", true)
		sub.Subscribe(2, "t")
		sub.Disconnect()
		require.NoError(t, do("CONFIG", "SET", "maxmemory", "4mb").Error())
		pub := c.connect(1, "pub", true)
		accepted := 0
		code := packets.Success
		for ; accepted < 200; accepted++ {
			code = pub.Publish(packets.QoS(1+accepted%2), "t", body(accepted))
			if code.IsError() {
				break
			}
		}
		require.Equal(t, packets.QuotaExceeded, code)
		require.Greater(t, accepted, 20)
		// Redis stays full until the queue is empty.
		require.NoError(t, do("CONFIG", "SET", "maxmemory", "1").Error())
		sub = c.connect(2, "sub", false)
		sub.Subscribe(2, "t")
		require.Eventually(t, func() bool {
			status, err := c.brokers[0].ClusterStatus(t.Context())
			return err == nil && strings.Contains(strings.Join(status.Problems, ""), "has no space")
		}, timelimit.Of(30*time.Second), 50*time.Millisecond)
		for n := range accepted {
			sub.ExpectPublish("t", body(n))
		}
		sub.ExpectQuiet()
		require.NoError(t, do("CONFIG", "SET", "maxmemory", "4mb").Error())
		require.Eventually(t, func() bool {
			pub := c.dial(1)
			pub.Connect(&packets.Connect{ClientID: "pub", CleanStart: true})
			defer pub.Close()
			return pub.Publish(1, "t", "again") == packets.Success
		}, timelimit.Of(30*time.Second), 50*time.Millisecond)
		require.Equal(t, "again", string(mqtttest.Expect[*packets.Publish](sub).Payload))
	})
}

// With WithQueuesInMemory, a broker still has the backlog that Redis has lost.
func TestQueuesInMemory(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	b, err := shoal.New(shoal.WithAnonymous(),
		shoal.WithStorage(redis.Open("redis://"+server.Addr(), redis.WithQueuesInMemory())))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	c := &nodes{t: t, brokers: []*shoal.Broker{b}}
	defer c.stop()
	sub := c.connect(0, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
	pub := c.connect(0, "pub", true)
	for i := range 5 {
		require.Equal(t, packets.Success, pub.Publish(1, "t", strconv.Itoa(i)))
	}
	require.NoError(t, console(t, server.Addr())("FLUSHALL").Error())
	sub = c.connect(0, "sub", false)
	for i := range 5 {
		sub.ExpectPublish("t", strconv.Itoa(i))
	}
}

// inverting embeds a Store and changes all values, as an application that encrypts them
// would.
type inverting struct{ *redis.Store }

func invert(value []byte) []byte {
	value = bytes.Clone(value)
	for i := range value {
		value[i] ^= 0xff
	}
	return value
}

func (s inverting) Commit(ctx context.Context, ops []shoal.Op) error {
	_, err := s.CommitFenced(ctx, ops, nil)
	return err
}

func (s inverting) CommitFenced(ctx context.Context, ops []shoal.Op, fences map[string]shoal.Fence,
) ([]string, error) {
	var changed []shoal.Op
	for _, op := range ops {
		changed = append(changed, shoal.Op{Space: op.Space, Key: op.Key, Value: invert(op.Value)})
	}
	return s.Store.CommitFenced(ctx, changed, fences)
}

func (s inverting) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	return s.Store.Scan(ctx, space, from,
		func(key, value []byte) error { return fn(key, invert(value)) })
}

// A type that embeds a Store and knows nothing of paging sees everything that is written.
func TestEmbeddedStoreIsNotBypassed(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t, "--appendfsync", "no")
	start := func() *nodes {
		return startNodesWith(t, server, func(s *redis.Store) shoal.Storage { return inverting{s} },
			1, shoal.WithBacklogWindow(2))
	}
	c := start()
	sub := c.connect(0, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
	pub := c.connect(0, "pub", true)
	for i := range 10 {
		require.Equal(t, packets.Success, pub.Publish(1, "t", body(i)))
	}
	c.stop()
	sub = start().connect(0, "sub", false)
	for i := range 10 {
		sub.ExpectPublish("t", body(i))
	}
}

// measured records the most bytes that one call has stored.
type measured struct {
	*redis.Store
	most *atomic.Int64
}

func (measured) Paged(shoal.Storage) bool { return true }

func (s measured) CommitPaged(ctx context.Context, ops []shoal.PagedOp,
	fences map[string]shoal.Fence,
) ([]string, error) {
	var size int64
	for i := range ops {
		size += int64(len(ops[i].Value) + len(ops[i].Body))
	}
	for most := s.most.Load(); size > most && !s.most.CompareAndSwap(most, size); {
		most = s.most.Load()
	}
	return s.Store.CommitPaged(ctx, ops, fences)
}

// A queue of 10 MB is in memory, so the next owner of its session writes all of it again.
func TestSessionMovesInShortCalls(t *testing.T) {
	longtest.Only(t, "it writes large backlogs")
	t.Parallel()
	const messages = 200
	var most atomic.Int64
	server := testservers.Redis(t, "--appendfsync", "no")
	wrap := func(s *redis.Store) shoal.Storage { return measured{s, &most} }
	c := startNodesWith(t, server, wrap, 2)
	sub := c.connect(0, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
	pub := c.connect(0, "pub", true)
	for i := range messages {
		require.Equal(t, packets.Success, pub.Publish(1, "t", body(i)))
	}
	moved := c.dial(1)
	connect := lasting("sub", false)
	moved.Manual = true
	connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
	require.True(t, moved.Connect(connect).SessionPresent)
	moved.Close()
	c.stop()
	require.Less(t, most.Load(), int64(4<<20))
	sub = startNodes(t, server, 1).connect(0, "sub", false)
	for i := range messages {
		sub.ExpectPublish("t", body(i))
	}
	sub.ExpectQuiet()
}
