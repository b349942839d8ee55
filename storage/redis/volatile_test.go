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

func TestQueuesOutliveARedisWithoutAFile(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, *testservers.Server) *nodes{
		"alone":   func(t *testing.T, s *testservers.Server) *nodes { return startSingle(t, s) },
		"cluster": func(t *testing.T, s *testservers.Server) *nodes { return startNodes(t, s, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// A node keeps 32 MiB in any case.
			const messages = 200
			payload := func(i int) string { return strconv.Itoa(i) + strings.Repeat(".", 256<<10) }
			server := testservers.Redis(t, "--appendonly", "no")
			c := start(t, server)
			sub := c.connect(0, "sub", true)
			sub.Subscribe(1, "t")
			sub.Disconnect()
			for i := range messages {
				if i == messages/4 { // the next run must read the queue
					c.stop()
					c = start(t, server)
				}
				pub := c.dial(0)
				pub.Connect(&packets.Connect{ClientID: "pub", CleanStart: true})
				require.Equal(t, packets.Success, pub.Publish(1, "t", payload(i)))
				pub.Disconnect()
			}
			server.Kill()
			server.Start()
			sub = c.connect(0, "sub", false)
			for i := range messages {
				sub.ExpectPublish("t", payload(i))
			}
		})
	}
}

func TestVolatileFollowsTheServer(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t, "--appendonly", "no")
	store := redis.Open("redis://" + server.Addr())
	require.NoError(t, store.Open(t.Context()))
	defer func() { require.NoError(t, store.Close()) }()
	require.True(t, store.Volatile())
	becomes := func(want bool) {
		t.Helper()
		require.Eventually(t, func() bool { return store.Volatile() == want },
			timelimit.Of(30*time.Second), 20*time.Millisecond)
	}
	replica := testservers.Redis(t, "--appendonly", "no")
	replica.Follow(server)
	becomes(false)
	replica.Kill()
	becomes(true)
	require.NoError(t, console(t, server.Addr())("CONFIG", "SET", "appendonly", "yes").Error())
	becomes(false)
}

// Redis comes back from a snapshot while the broker is down, so nobody can write the queues again.
func TestClientsAreToldIfRedisHasGoneBackUnseen(t *testing.T) {
	t.Parallel()
	for name, isPresent := range map[string]bool{"killed": false, "saved": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testservers.Redis(t, "--appendonly", "no")
			save := func() {
				_, err := server.Redis("SAVE")
				require.NoError(t, err)
			}
			c := startSingle(t, server)
			sub := c.connect(0, "sub", true)
			sub.Subscribe(1, "t")
			sub.Disconnect()
			c.connect(0, "first", true).Publish(1, "t", "early")
			save()
			c.connect(0, "second", true).Publish(1, "t", "late")
			c.stop()
			if isPresent {
				save()
			}
			server.Kill()
			server.Start()
			sub = startSingle(t, server).dial(0)
			require.Equal(t, isPresent, sub.Connect(lasting("sub", false)).SessionPresent)
			sub.ExpectPublish("t", "early")
		})
	}
}
