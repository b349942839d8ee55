//go:build integration

package redis_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/redis"
)

// startSingle starts a broker without a cluster.
func startSingle(t *testing.T, server *testservers.Server, more ...shoal.Option) *nodes {
	t.Helper()
	b, err := shoal.New(append(more, shoal.WithAnonymous(), shoal.WithWriteDelay(-1),
		shoal.WithStorage(redis.Open("redis://"+server.Addr())))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	c := &nodes{t: t, redis: server, brokers: []*shoal.Broker{b}}
	t.Cleanup(c.stop)
	return c
}

// forEachSetUp runs a test with a single broker, and with a cluster.
func forEachSetUp(t *testing.T, name string, fn func(t *testing.T, start func(*testservers.Server) *nodes)) {
	t.Run(name+"/alone", func(t *testing.T) {
		t.Parallel()
		fn(t, func(s *testservers.Server) *nodes { return startSingle(t, s) })
	})
	t.Run(name+"/cluster", func(t *testing.T) {
		t.Parallel()
		fn(t, func(s *testservers.Server) *nodes { return startNodes(t, s, 1) })
	})
}

func withoutFile(t *testing.T, args ...string) *testservers.Server {
	return testservers.Redis(t, append(args, "--appendonly", "no", "--repl-diskless-sync-delay", "0")...)
}

func largePayload(i int) string { return strconv.Itoa(i) + strings.Repeat(".", 256<<10) }

// leaveSubscriber creates the session "sub" with a subscription to "t", and disconnects its client.
func (c *nodes) leaveSubscriber() {
	sub := c.connect(0, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
}

func (c *nodes) publish(payload string) {
	pub := c.dial(0)
	pub.Connect(&packets.Connect{ClientID: "pub", CleanStart: true})
	require.Equal(c.t, packets.Success, pub.Publish(1, "t", payload))
	pub.Disconnect()
}

// A primary that restarts empty also empties its replica.
func TestQueuesOutliveARedisWithoutAFile(t *testing.T) {
	t.Parallel()
	forEachSetUp(t, "with a replica", func(t *testing.T, start func(*testservers.Server) *nodes) {
		const messages = 200 // a node keeps 32 MiB in any case
		// It replicates without a snapshot on its disk, and looks like a managed service.
		server := withoutFile(t, "--rename-command", "CONFIG", "")
		withoutFile(t).Follow(server)
		c := start(server)
		c.leaveSubscriber()
		for i := range messages {
			if i == messages/4 { // the next run must read the queue
				c.stop()
				c = start(server)
			}
			c.publish(largePayload(i))
		}
		server.Kill()
		server.Start()
		sub := c.connect(0, "sub", false)
		for i := range messages {
			sub.ExpectPublish("t", largePayload(i))
		}
	})
}

// The backlog is larger than a queue in memory may be, and more messages follow it.
func TestLargeBacklogStaysInARedisWithoutAFile(t *testing.T) {
	t.Parallel()
	forEachSetUp(t, "", func(t *testing.T, start func(*testservers.Server) *nodes) {
		const messages = 300
		server := testservers.Redis(t, "--appendfsync", "no")
		c := start(server)
		c.leaveSubscriber()
		for i := range messages {
			if i == messages-10 {
				require.Eventually(t, func() bool { return c.brokers[0].Metrics().BacklogBytes > 68<<20 },
					timelimit.Of(30*time.Second), 20*time.Millisecond)
				c.stop()
				must(t, server, "CONFIG", "SET", "appendonly", "no")
				c = start(server)
			}
			c.publish(largePayload(i))
		}
		require.Empty(t, c.brokers[0].Metrics().Dropped)
		require.Greater(t, c.brokers[0].Metrics().BacklogBytes, int64(64<<20))
		sub := c.connect(0, "sub", false)
		for i := range messages {
			sub.ExpectPublish("t", largePayload(i))
		}
	})
}

func TestVolatileFollowsTheServer(t *testing.T) {
	t.Parallel()
	becomes := func(store *redis.Store, want bool) {
		t.Helper()
		require.Eventually(t, func() bool { return store.Volatile() == want },
			timelimit.Of(30*time.Second), 20*time.Millisecond)
	}
	server := withoutFile(t)
	withoutFile(t).Follow(server)
	must(t, server, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@dangerous", "+info")
	store := openStore(t, "redis://app:pw@"+server.Addr())
	require.True(t, store.Volatile())
	must(t, server, "CONFIG", "SET", "appendonly", "yes")
	becomes(store, false)

	must(t, server, "ACL", "SETUSER", "app", "-info")
	becomes(store, true)
	require.True(t, openStore(t, "redis://app:pw@"+server.Addr()).Volatile(), "it hides its settings")
	require.False(t, openStore(t, "redis://app:pw@"+server.Addr(), redis.WithManaged()).Volatile())

	managed, replica := withoutFile(t, "--rename-command", "CONFIG", ""), withoutFile(t)
	store = openStore(t, "redis://"+managed.Addr(), redis.WithManaged())
	require.True(t, store.Volatile())
	replica.Follow(managed)
	becomes(store, false)
	unsaid := openStore(t, "redis://"+managed.Addr())
	require.True(t, unsaid.Volatile())
	require.Contains(t, strings.Join(unsaid.Advice(), " "), "redis.managed")

	replica.Kill()
	require.Eventually(t, func() bool { return store.Degraded() != "" },
		timelimit.Of(30*time.Second), 20*time.Millisecond)
	require.False(t, store.Volatile(), "the limits of the queues would shrink")
}

// A server that hides its settings counts as volatile, and cannot tell its runs either.
func TestBrokersRestartOnARedisWithoutInfo(t *testing.T) {
	t.Parallel()
	forEachSetUp(t, "", func(t *testing.T, start func(*testservers.Server) *nodes) {
		server := testservers.Redis(t)
		must(t, server, "ACL", "SETUSER", "default", "-info", "-config")
		c := start(server)
		c.leaveSubscriber()
		c.publish("kept")
		c.stop()
		start(server).connect(0, "sub", false).ExpectPublish("t", "kept")
	})
}

// These things happen while no broker runs, so nobody can write the queues again.
func TestSessionPresentSaysWhetherRedisHasGoneBack(t *testing.T) {
	t.Parallel()
	type setUp struct {
		*testing.T
		c               *nodes
		start           func(*testservers.Server) *nodes
		server, replica *testservers.Server
	}
	restart := func(s *testservers.Server) {
		s.Kill()
		s.Start()
	}
	// nextRuns waits for a new record of the server's runs, which a node writes in the background.
	nextRuns := func(s *setUp, before string) (runs string) {
		require.Eventually(s.T, func() bool {
			runs = s.server.RedisText("HGET", "shoal:{cluster}:entries", "runs")
			return len(runs) > 20 && runs != before
		}, timelimit.Of(time.Minute), 50*time.Millisecond)
		return runs
	}
	late := func(s *setUp) {
		s.c.publish("late")
		s.c.stop()
	}
	for name, tc := range map[string]struct {
		isPresent bool
		happens   func(s *setUp)
	}{
		"snapshot of a running broker": {false, func(s *setUp) {
			must(s.T, s.server, "SAVE")
			late(s)
			restart(s.server)
		}},
		"snapshot of an orderly reboot": {false, func(s *setUp) {
			s.c.stop()
			must(s.T, s.server, "SAVE")
			s.c = s.start(s.server)
			late(s)
			restart(s.server)
		}},
		"restart of the broker": {true, late},
		"restart of Redis under a running broker": {true, func(s *setUp) {
			before := nextRuns(s, "")
			must(s.T, s.server, "SAVE")
			restart(s.server)
			s.c.connect(0, "sub", false).Disconnect()
			nextRuns(s, before)
			late(s)
		}},
		"failover": {true, func(s *setUp) {
			late(s)
			s.server.Kill()
			s.replica.Promote()
			s.server = s.replica
		}},
	} {
		forEachSetUp(t, name, func(t *testing.T, start func(*testservers.Server) *nodes) {
			s := &setUp{T: t, start: start, server: withoutFile(t), replica: withoutFile(t)}
			s.replica.Follow(s.server)
			s.c = start(s.server)
			s.c.leaveSubscriber()
			s.c.publish("early")
			nextRuns(s, "")
			tc.happens(s)
			s.c = start(s.server)
			sub := s.c.dial(0)
			require.Equal(t, tc.isPresent, sub.Connect(lasting("sub", false)).SessionPresent)
			sub.ExpectPublish("t", "early")
			sub.Disconnect()
			s.c.stop()
			start(s.server).connect(0, "sub", false) // a client is told once
		})
	}
}
