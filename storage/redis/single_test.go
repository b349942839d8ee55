//go:build integration

package redis_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/redis"
)

// The next broker of a deploy starts while the last one still acknowledges messages.
func TestSecondBrokerWaitsForTheFirst(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	first := startSingle(t, server)
	sub := first.connect(0, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
	another := func() *shoal.Broker {
		b, err := shoal.New(shoal.WithAnonymous(),
			shoal.WithStorage(redis.Open("redis://"+server.Addr())))
		require.NoError(t, err)
		return b
	}
	second := &nodes{t: t, brokers: []*shoal.Broker{another()}}
	defer second.stop()
	started := make(chan error, 1)
	go func() { started <- second.brokers[0].Start(t.Context()) }()

	impatient, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	require.ErrorContains(t, another().Start(impatient),
		"another broker or cluster is using the store")
	require.Empty(t, started)

	pub := first.connect(0, "pub", true)
	for i := range 10 {
		require.Equal(t, packets.Success, pub.Publish(1, "t", strconv.Itoa(i)))
	}
	pub.Disconnect()
	first.stop()
	require.NoError(t, <-started)
	sub = second.connect(0, "sub", false)
	for i := range 10 {
		sub.ExpectPublish("t", strconv.Itoa(i))
	}
}

func TestSingleBrokerWritesItsDataAgain(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*testing.T, *nodes){
		"flushed, and the broker stops at once": func(t *testing.T, c *nodes) {
			require.NoError(t, console(t, c.redis.Addr())("FLUSHALL").Error())
		},
		"back to a copy": func(t *testing.T, c *nodes) {
			c.redis.Kill()
			c.redis.Start()
			require.Eventually(t, func() bool {
				status, err := c.brokers[0].ClusterStatus(t.Context())
				return err == nil && strings.Contains(fmt.Sprint(status.Warnings), "has lost data")
			}, timelimit.Of(time.Minute), 50*time.Millisecond)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testservers.Redis(t, "--appendonly", "no")
			retain := func(c *nodes, topic, payload string) {
				require.NoError(t, c.brokers[0].Publish(t.Context(),
					shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1, Retain: true}))
			}
			// The copy is from an earlier run, and has data that the next run deletes.
			c := startSingle(t, server)
			c.connect(0, "ended", true).Disconnect()
			retain(c, "r/deleted", "x")
			require.NoError(t, console(t, server.Addr())("SAVE").Error())
			c.stop()

			c = startSingle(t, server)
			ended := c.dial(0)
			ended.Connect(&packets.Connect{ClientID: "ended", CleanStart: true})
			ended.Disconnect()
			retain(c, "r/deleted", "")
			retain(c, "r/kept", "x")
			for _, id := range []string{"a", "b"} {
				sub := c.connect(0, id, true)
				sub.Subscribe(1, "t")
				sub.Disconnect()
			}
			delayed := lasting("will", true)
			delayed.Will = &packets.Will{TopicName: "w", Properties: packets.Properties{
				WillDelayInterval: packets.Some(uint32(3000)),
			}}
			c.dial(0).Connect(delayed)
			require.NoError(t, c.brokers[0].Ban(t.Context(), shoal.Ban{ClientID: "banned"}))
			table := c.brokers[0].Table("mine")
			_, err := table.Put(t.Context(), shoal.Record{Key: "key", Value: []byte("value")})
			require.NoError(t, err)
			pub := c.connect(0, "pub", true)
			require.Equal(t, packets.Success, pub.Publish(1, "t", body(0)))
			lose(t, c)
			require.Equal(t, packets.Success, pub.Publish(1, "t", body(1)))
			pub.Disconnect()
			c.stop()

			wills, err := console(t, server.Addr())("HLEN", "shoal:{wills}:entries").AsInt64()
			require.NoError(t, err)
			require.EqualValues(t, 1, wills)
			c = startSingle(t, server)
			for _, id := range []string{"a", "b"} {
				sub := c.connect(0, id, false)
				sub.ExpectPublish("t", body(0))
				sub.ExpectPublish("t", body(1))
			}
			reader := c.dial(0)
			require.False(t, reader.Connect(lasting("ended", false)).SessionPresent)
			reader.Subscribe(0, "r/#")
			reader.ExpectPublish("r/kept", "x")
			reader.ExpectQuiet()
			require.Len(t, c.brokers[0].Bans(), 1)
			record, err := c.brokers[0].Table("mine").Get(t.Context(), "key")
			require.NoError(t, err)
			require.Equal(t, "value", string(record.Value))
		})
	}
}

// After a restart of Redis the broker writes its data again, but leaves the backlog that only Redis
// has.
func TestRewriteKeepsTheBacklog(t *testing.T) {
	longtest.Only(t, "it writes large backlogs")
	t.Parallel()
	server := testservers.Redis(t)
	rewritten := make(chan struct{})
	log := shoal.WithLogger(slog.New(slog.NewTextHandler(writerFunc(func(line []byte) {
		if bytes.Contains(line, []byte("has written its data again")) {
			close(rewritten)
		}
	}), nil)))
	c := startSingle(t, server, shoal.WithBacklogWindow(2), log)
	for _, id := range []string{"a", "b"} {
		sub := c.connect(0, id, true)
		sub.Subscribe(1, "t")
		sub.Disconnect()
	}
	pub := c.connect(0, "pub", true)
	const messages = 100
	for i := range messages {
		require.Equal(t, packets.Success, pub.Publish(1, "t", body(i)))
	}
	pub.Disconnect()
	server.Kill()
	server.Start()
	select {
	case <-rewritten:
	case <-time.After(timelimit.Of(time.Minute)):
		t.Fatal("the broker has not noticed the restart")
	}
	for _, id := range []string{"a", "b"} {
		sub := c.connect(0, id, false)
		for i := range messages {
			sub.ExpectPublish("t", body(i))
		}
		sub.ExpectQuiet()
		c.stop()
		c = startSingle(t, server)
	}
}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}
