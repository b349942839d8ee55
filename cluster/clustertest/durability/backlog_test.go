//go:build integration

package durability_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// withBacklogs runs a test on three nodes with disks, which take a snapshot every second.
func withBacklogs(t *testing.T, fn func(t *testing.T, c *clustertest.Cluster), opts ...shoal.Option) {
	t.Helper()
	bubble.In(t, fn, clustertest.WithDisk(),
		clustertest.WithConfig(func(_ int, c *cluster.Config) { c.SnapshotEntries = 8 }),
		clustertest.WithBroker(func(int) []shoal.Option {
			return append([]shoal.Option{shoal.WithAnonymous()}, opts...)
		}))
}

var tinyWindow = shoal.WithBacklogWindow(2)

func backlogBody(i, size int) string { return fmt.Sprintf("%-*d", size, i) }

// fillBacklog publishes the messages from one number up to another, and lets the nodes write them.
func fillBacklog(t *testing.T, c *clustertest.Cluster, node int, qos packets.QoS, from, to, size int) {
	t.Helper()
	pub := mqtt.Connect(t, c, node, "pub", mqtt.Clean)
	for i := from; i < to; i++ {
		require.Equal(t, packets.Success, pub.Publish(qos, "t", backlogBody(i, size)))
	}
	pub.Disconnect()
	time.Sleep(2 * time.Second)
}

func receiveBacklog(sub *mqtttest.Client, from, to int) {
	sub.T.Helper()
	for i := from; i < to; i++ {
		require.Equal(sub.T, strconv.Itoa(i), strings.TrimSpace(string(sub.Receive().Payload)))
	}
}

func backlogBytes(c *clustertest.Cluster, node int) int64 {
	return c.Node(node).Broker().Metrics().BacklogBytes
}

func fileBytes(t *testing.T, pattern string) (n int64) {
	t.Helper()
	files, err := filepath.Glob(pattern)
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		info, err := os.Stat(name)
		require.NoError(t, err)
		n += info.Size()
	}
	return n
}

// valueBytes returns the size of a node's backlog without the logs of its store, which are reused.
func valueBytes(t *testing.T, dir string) int64 {
	t.Helper()
	return fileBytes(t, dir+"/backlog.db/*") - fileBytes(t, dir+"/backlog.db/*.log")
}

// The backlog is neither in the memory nor in the snapshots of any node, a move does not send it,
// and its space is given back.
func TestBacklogIsOnlyOnDisk(t *testing.T) {
	longtest.Only(t, "it writes 60 MB to each of three disks")
	if alone.Rerun(t) {
		return
	}
	const messages, size = 1500, 40_000
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveSubscribed(t, c, 0, "sub", 1, "t")
		before := alone.Heap(t)
		fillBacklog(t, c, 0, 1, 0, messages, size)
		const pebble = 3 * 10 << 20 // without cgo, its tables in memory and its cache are on the heap
		require.Less(t, alone.Heap(t)-before, int64(messages*size+pebble), "for all three nodes together")
		c.Stop(1)
		dir := filepath.Join(c.Dir(1), "raft")
		require.Less(t, fileBytes(t, dir+"/snapshots/*/state.bin"), int64(messages*size/3))
		require.Greater(t, fileBytes(t, dir+"/backlog.db/*"), int64(messages*size*3/4))
		c.Restart(1)

		c.Network().SetSpeed(c.Node(0).Name, c.Node(2).Name, 100_000)
		began := time.Now()
		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600))
		require.Less(t, time.Since(began), time.Second)
		c.Network().SetSpeed(c.Node(0).Name, c.Node(2).Name, 0)
		receiveBacklog(sub, 0, messages)
		sub.ExpectNoMessage(5 * time.Second)
		require.Zero(t, backlogBytes(c, 1))
		require.Less(t, valueBytes(t, dir), int64(messages*size/4))
	})
}

func TestBodyOfABacklogIsOnDiskOnce(t *testing.T) {
	const sessions, size = 60, 200_000
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		for i := range sessions {
			leaveSubscribed(t, c, i%3, fmt.Sprint("sub", i), 1, "t")
		}
		fillBacklog(t, c, 0, 1, 0, 1, size)
		require.Greater(t, backlogBytes(c, 1), int64(sessions*size))
		c.Kill(1)
		require.Less(t, fileBytes(t, c.Dir(1)+"/raft/backlog.db/*"), int64(sessions*size/4))
		c.Restart(1)
		for i := range sessions {
			receiveBacklog(mqtt.Connect(t, c, 1, fmt.Sprint("sub", i), mqtt.Expiry(3600)), 0, 1)
			time.Sleep(100 * time.Millisecond) // the body must stay for the others
		}
	}, tinyWindow)
}

// Guarantees 4, 5 and 8 for a backlog on disk. Afterwards node 1 serves the session from its disk.
func TestBacklogSurvives(t *testing.T) {
	damage := func(change func(data []byte) []byte) func(*testing.T, *clustertest.Cluster) {
		return func(t *testing.T, c *clustertest.Cluster) {
			c.Kill(1)
			files, err := filepath.Glob(c.Dir(1) + "/raft/backlog.db/0*")
			require.NoError(t, err)
			require.NotEmpty(t, files)
			for _, path := range files {
				data, err := os.ReadFile(path)
				require.NoError(t, err)
				data = change(data)
				if data == nil {
					require.NoError(t, os.RemoveAll(filepath.Dir(path)))
					break
				}
				require.NoError(t, os.WriteFile(path, data, 0o600))
			}
			c.Restart(1)
		}
	}
	for name, fault := range longtest.SomeOf(t, 2, map[string]func(*testing.T, *clustertest.Cluster){
		"the loss of its node": func(_ *testing.T, c *clustertest.Cluster) {
			c.Kill(0)
			time.Sleep(5 * time.Second)
		},
		"the loss of all nodes": func(_ *testing.T, c *clustertest.Cluster) {
			for _, step := range []func(int){c.Kill, c.StartAgain, c.AwaitServing} {
				for i := range 3 {
					step(i)
				}
			}
		},
		"an empty directory": func(_ *testing.T, c *clustertest.Cluster) {
			c.Kill(1)
			c.Wipe(1)
			c.Restart(1)
		},
		"a deleted file": damage(func([]byte) []byte { return nil }),
		"a cut file":     damage(func(data []byte) []byte { return data[:min(len(data), 20_000)] }),
		"a wrong byte": damage(func(data []byte) []byte {
			return []byte(strings.ReplaceAll(string(data), "77      ", "78      "))
		}),
	}) {
		t.Run(name, func(t *testing.T) {
			withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
				leaveSubscribed(t, c, 0, "sub", 2, "t")
				fillBacklog(t, c, 2, 2, 0, 100, 2000)
				require.Greater(t, backlogBytes(c, 1), int64(95*2000))
				fault(t, c)
				fillBacklog(t, c, 2, 2, 100, 120, 2000)
				require.Greater(t, backlogBytes(c, 1), int64(115*2000))
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600))
				receiveBacklog(sub, 0, 120)
				sub.ExpectNoMessage(time.Second)
			}, tinyWindow)
		})
	}
}

// Guarantee 4: the owner has stored a message and fails before its sender knows that. The successor
// recognises the copy, although the first one is only on its disk.
func TestCopyOfAMessageOnDiskIsRecognised(t *testing.T) {
	t.Run("by another node", func(t *testing.T) { rerouteToADisk(t, false) })
	t.Run("after a restart", func(t *testing.T) { rerouteToADisk(t, true) })
}

func rerouteToADisk(t *testing.T, restarts bool) {
	t.Helper()
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		leaveSubscribed(t, c, r.Other, "sub", 1, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		bubble.Delay(c, r.Publisher, r.Other)
		for i := range 20 {
			pub.Send(&packets.Publish{
				TopicName: "t", QoS: 1, PacketID: uint16(i + 1), Payload: []byte(backlogBody(i, 1000)),
			})
		}
		time.Sleep(bubble.Slow / 2)
		require.Greater(t, backlogBytes(c, r.Leader), int64(20*1000))
		c.Cut(r.Other, r.Publisher)
		c.Kill(r.Other)
		if restarts {
			c.Network().SetDelay(c.Node(r.Other).Name, c.Node(r.Publisher).Name, 0)
			c.Heal()
			c.StartAgain(r.Other)
		}
		for range 20 {
			require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
		}
		sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
		receiveBacklog(sub, 0, 20)
		sub.ExpectNoMessage(time.Second)
	}, tinyWindow)
}

// A session that is resumed to end with its connection is replaced in the replicated log, where it
// must keep what the node has not read yet.
func TestBacklogOfASessionThatNoLongerLasts(t *testing.T) {
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveSubscribed(t, c, 0, "sub", 1, "t")
		fillBacklog(t, c, 1, 1, 0, 100, 1000)
		sub := mqtt.Connect(t, c, 0, "sub", func(p *packets.Connect) {
			p.Properties.ReceiveMaximum = packets.Some(uint16(1))
		})
		time.Sleep(time.Second)
		receiveBacklog(sub, 0, 100)
		sub.Disconnect()
		time.Sleep(time.Second)
		require.Zero(t, backlogBytes(c, 2))
	}, tinyWindow)
}

// Guarantee 7: the backlog of an offline member goes to the one that comes, on another node.
func TestGroupGetsABacklogFromDisk(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
			leaveSubscribed(t, c, 0, "first", qos, "$share/g/t")
			fillBacklog(t, c, 1, qos, 0, 100, 1000)
			require.Positive(t, backlogBytes(c, 2))
			c.Kill(0)
			time.Sleep(5 * time.Second)
			second := mqtt.Connect(t, c, 2, "second", mqtt.Expiry(3600))
			second.Subscribe(qos, "$share/g/t")
			receiveBacklog(second, 0, 100)
			mqtt.Connect(t, c, 1, "first", mqtt.Expiry(3600)).ExpectNoMessage(time.Second)
		}, tinyWindow)
	}
}

func TestExpiredBacklogLeavesAllDisks(t *testing.T) {
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveSubscribed(t, c, 0, "sub", 1, "t")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		for i := range 100 {
			p := &packets.Publish{TopicName: "t", QoS: 1, PacketID: 1, Payload: []byte(backlogBody(i/2, 1000))}
			if i%2 == 1 {
				p.Properties.MessageExpiryInterval = packets.Some(uint32(20))
			}
			pub.Send(p)
			mqtttest.Expect[*packets.PubAck](pub)
		}
		c.Kill(0) // the successor knows of the expiry without reading the queue
		time.Sleep(30 * time.Second)
		require.InDelta(t, 50*1130, backlogBytes(c, 2), 2000)
		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600))
		receiveBacklog(sub, 0, 50)
		sub.ExpectNoMessage(time.Second)
	}, tinyWindow)
}

func TestBacklogLimitRefusesOnEveryNode(t *testing.T) {
	const limit = 100_000
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveSubscribed(t, c, 0, "sub", 1, "t")
		live := mqtt.Connect(t, c, 2, "live", mqtt.Expiry(3600))
		live.Subscribe(1, "t", "other")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		taken := 0
		for ; pub.Publish(1, "t", backlogBody(taken, 1000)) == packets.Success; taken++ {
			receiveBacklog(live, taken, taken+1)
			time.Sleep(10 * time.Millisecond)
			require.Less(t, taken, limit/1000)
		}
		require.Greater(t, taken, limit/1000*3/4)
		require.Equal(t, packets.QuotaExceeded, pub.Publish(1, "t", "refused"))
		require.Equal(t, packets.Success, pub.Publish(1, "other", "0"))
		receiveBacklog(live, 0, 1)

		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600))
		receiveBacklog(sub, 0, taken)
		sub.ExpectNoMessage(time.Second)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "1"))
		receiveBacklog(sub, 1, 2)
	}, shoal.WithBacklogLimit(limit), shoal.WithRefusalCodes(), shoal.WithLimits(shoal.Limits{QueuedBytes: 64 << 20}))
}
