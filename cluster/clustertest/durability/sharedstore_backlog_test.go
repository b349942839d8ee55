//go:build integration

package durability_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const backlogLen = 100

// pagedCluster has a paged shared store, in which the offline client "sub" has a session on node 0.
type pagedCluster struct {
	*clustertest.Cluster
	t          *testing.T
	store      *clustertest.SharedStorage
	sent, next int // the numbers of the next message to publish and to receive
}

// withBacklog calls fn with an empty queue. For window, see shoal.WithBacklogWindow.
func withBacklog(t *testing.T, window int, fn func(t *testing.T, b *pagedCluster),
	opts ...clustertest.Option,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		b := &pagedCluster{t: t, store: clustertest.NewSharedStorage()}
		b.store.Page()
		b.Cluster = clustertest.New(t, 3, append(opts, clustertest.WithSharedStorage(b.store),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAnonymous(), shoal.WithBacklogWindow(window), shoal.WithRefusalCodes()}
			}))...)
		sub := mqtt.Connect(t, b.Cluster, 0, "sub", mqtt.Expiry(36000))
		sub.Subscribe(2, "t")
		sub.Disconnect()
		if window == 0 { // a node with smaller queues keeps them in memory
			leaveSubscribed(t, b.Cluster, 0, "large", 1, "large")
			pub := mqtt.Connect(t, b.Cluster, 0, "large pub", mqtt.Clean)
			require.Zero(t, pub.Publish(1, "large", strings.Repeat(".", 32<<20)))
		}
		time.Sleep(2 * time.Second) // the nodes have looked at the store
		fn(t, b)
	})
}

// numberedPayload has bodies on both sides of the size from which they are stored apart.
func numberedPayload(i int) string { return fmt.Sprint(i, strings.Repeat(".", i%3*200)) }

func (b *pagedCluster) publish(node, n int) {
	b.t.Helper()
	pub := mqtt.Connect(b.t, b.Cluster, node, "pub", mqtt.Expiry(36000))
	for ; n > 0; n-- {
		qos := packets.QoS(1 + b.sent%2)
		require.Equal(b.t, packets.Success, pub.Publish(qos, "t", numberedPayload(b.sent)))
		b.sent++
	}
	pub.Disconnect()
}

// connect connects the client with a Receive Maximum of 1.
func (b *pagedCluster) connect(node int) *mqtttest.Client {
	b.t.Helper()
	sub := mqtt.Connect(b.t, b.Cluster, node, "sub", mqtt.Expiry(36000), func(p *packets.Connect) {
		p.Properties.ReceiveMaximum = packets.Some(uint16(1))
	})
	require.True(b.t, sub.Ack.SessionPresent)
	return sub
}

func (b *pagedCluster) receive(sub *mqtttest.Client, n int) {
	b.t.Helper()
	for ; n > 0; n-- {
		require.Equal(b.t, numberedPayload(b.next), string(sub.Receive().Payload))
		b.next++
	}
}

// drain receives all remaining messages, and checks that the store has none left.
func (b *pagedCluster) drain(sub *mqtttest.Client) {
	b.t.Helper()
	b.receive(sub, b.sent-b.next)
	sub.ExpectNoMessage(time.Second)
	require.NoError(b.t, b.store.Storage("test").Scan(b.t.Context(), "session/sub", nil,
		func(key, _ []byte) error {
			require.NotContains(b.t, "pq", string(key[:1]))
			return nil
		}))
}

// Whatever gives a session another owner reads only a few entries of its backlog, and the client
// gets all of them once and in order.
func TestBacklogStaysInTheSharedStore(t *testing.T) {
	for name, change := range longtest.Cases(t, map[string]func(b *pagedCluster, owner int){
		"move":       func(*pagedCluster, int) {},
		"failover":   func(b *pagedCluster, owner int) { b.Kill(owner); b.Restart(owner) },
		"stop":       func(b *pagedCluster, owner int) { b.Stop(owner); b.Restart(owner) },
		"cold start": func(b *pagedCluster, _ int) { restartAll(b.Cluster) },
	}, "failover") {
		t.Run(name, func(t *testing.T) {
			withBacklog(t, 2, func(t *testing.T, b *pagedCluster) {
				for owner := range 2 {
					b.publish(2, backlogLen)
					// The first message leaves memory when its commit has settled, within 3 s, and the
					// others in the next round. From then on they are recent for a minute.
					time.Sleep(2 * 3 * time.Second)
					time.Sleep(time.Minute)
					before := b.store.Scanned()
					change(b, owner)
					sub := b.connect(owner + 1)
					require.Less(t, b.store.Scanned()-before, backlogLen/3)
					b.receive(sub, backlogLen/2)
					require.Greater(t, b.store.Scanned()-before, backlogLen/2, "they were in memory")
					time.Sleep(time.Second)
					sub.Disconnect()
				}
				b.drain(b.connect(0))
			})
		})
	}
}

// The owner fails after it has stored messages and before their sender knows that. The successor
// gets them again, and recognises them although they are not in its memory.
func TestReroutedMessagesAreRecognisedInABacklog(t *testing.T) {
	longtest.Only(t, "a large backlog")
	t.Run("by another node", func(t *testing.T) { rerouteToABacklog(t, false) })
	t.Run("after a restart", func(t *testing.T) { rerouteToABacklog(t, true, clustertest.WithDisk()) })
}

func rerouteToABacklog(t *testing.T, restarts bool, opts ...clustertest.Option) {
	t.Helper()
	withBacklog(t, 2, func(t *testing.T, b *pagedCluster) {
		b.publish(1, 10)
		pub := mqtt.Connect(t, b.Cluster, 1, "pub", mqtt.Clean)
		leaveSubscribed(t, b.Cluster, 0, "large", 1, "large")
		large := mqtt.Connect(t, b.Cluster, 0, "large pub", mqtt.Clean)
		b.Cut(0, 1)
		for i := range 10 {
			pub.Send(&packets.Publish{
				TopicName: "t", QoS: 1, PacketID: uint16(1 + i), Payload: []byte(numberedPayload(b.sent)),
			})
			b.sent++
		}
		for range 3 { // after so many bytes, earlier commits have settled, and entries leave memory
			time.Sleep(30 * time.Millisecond)
			require.Zero(t, large.Publish(1, "large", strings.Repeat(".", 17<<20)))
		}
		time.Sleep(30 * time.Millisecond)
		b.Kill(0)
		if restarts {
			b.Heal()
			b.StartAgain(0)
		}
		for range 10 {
			require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
		}
		b.drain(b.connect(2))
	}, opts...)
}

// After a restart of all nodes, nobody can send a message again, so not even the newest are read.
func TestRestartOfAllNodesReadsNoBacklog(t *testing.T) {
	withBacklog(t, 2, func(t *testing.T, b *pagedCluster) {
		b.publish(2, backlogLen)
		time.Sleep(2 * 3 * time.Second) // they leave memory
		before := b.store.Scanned()
		restartAll(b.Cluster)
		require.Less(t, b.store.Scanned()-before, backlogLen/3)
		b.drain(b.connect(1))
	}, clustertest.WithDisk())
}

// A store that restarts without its last writes loses nothing of a backlog, even if it is offline
// for long: these entries are still in memory.
func TestBacklogSurvivesTheLossOfTheLastWrites(t *testing.T) {
	withBacklog(t, 0, func(t *testing.T, b *pagedCluster) {
		b.publish(1, backlogLen)
		time.Sleep(10 * time.Second)
		restore := b.store.Backup()
		b.publish(1, backlogLen)
		time.Sleep(time.Second)
		b.store.Fail(errors.New("connection refused"))
		restore()
		time.Sleep(10 * time.Second)
		b.store.Fail(nil)
		time.Sleep(10 * time.Second)
		before := b.store.Scanned()
		b.drain(b.connect(0))
		require.GreaterOrEqual(t, b.store.Scanned()-before, 2*backlogLen, "they were in memory")
	})
}

// The backlog that an emptied store has lost is counted as dropped, and the session goes on.
func TestLostBacklogIsReported(t *testing.T) {
	withBacklog(t, 0, func(t *testing.T, b *pagedCluster) {
		b.publish(1, backlogLen)
		time.Sleep(10 * time.Second)
		b.store.Empty()
		b.next = b.sent
		b.publish(1, 5)
		time.Sleep(10 * time.Second)
		sub := mqtt.Connect(t, b.Cluster, 0, "sub", mqtt.Expiry(36000))
		require.False(t, sub.Ack.SessionPresent, "the client is told")
		b.drain(sub)
		require.EqualValues(t, backlogLen, b.Node(0).Broker().Metrics().Dropped[shoal.DropStoreAway])
	})
}

// While the store is full, every node refuses messages for the session. The session can move and
// fail over, and its client can empty its queue.
func TestFullSharedStoreCanBeDrained(t *testing.T) {
	withBacklog(t, 2, func(t *testing.T, b *pagedCluster) {
		b.publish(1, backlogLen)
		b.store.Fill(true)
		time.Sleep(3 * time.Second)
		for node := range 3 {
			pub := mqtt.Connect(t, b.Cluster, node, fmt.Sprint("pub", node), mqtt.Clean)
			require.Equal(t, packets.QuotaExceeded, pub.Publish(1, "t", "no"))
			require.Equal(t, packets.QuotaExceeded, pub.Publish(2, "t", "no"))
			require.Equal(t, packets.QuotaExceeded, pub.PublishRetained(1, "r", "no"))
		}
		require.Zero(t, b.Node(0).Broker().Metrics().Dropped[shoal.DropStoreAway])
		sub := b.connect(1)
		sub.Subscribe(2, "t")
		b.receive(sub, backlogLen/2)
		time.Sleep(time.Second)
		b.Kill(1)
		b.drain(b.connect(2))
		b.store.Fill(false)
		time.Sleep(3 * time.Second)
		b.publish(0, 5)
		b.drain(b.connect(2))
	})
}

// Backlogs that need little memory stay there too, so that they survive the loss of the store's data.
func TestSmallBacklogIsWrittenAgainToAnEmptiedStore(t *testing.T) {
	store := clustertest.NewSharedStorage()
	store.Page()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveSubscribed(t, c, 0, "sub", 1, "t")
		fillBacklog(t, c, 1, 1, 0, 100, 1000)
		time.Sleep(time.Minute)
		store.Empty()
		time.Sleep(10 * time.Second)
		c.Kill(0)
		time.Sleep(5 * time.Second)
		receiveBacklog(mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600)), 0, 100)
	}, clustertest.WithSharedStorage(store))
}
