//go:build integration

package durability_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// fleetSize is so large that a successor needs several rounds to read its part from a shared
// store.
const fleetSize = 700

func deviceName(i int) string { return fmt.Sprint("device-", i) }

// forEachDevice calls fn for every step'th device, all at once.
func forEachDevice(step int, fn func(name string)) {
	var wg sync.WaitGroup
	for i := 0; i < fleetSize; i += step {
		wg.Go(func() { fn(deviceName(i)) })
	}
	wg.Wait()
}

// leaveFleet leaves the sessions of offline devices on a node. Then it slows the links down, so
// that the background takes virtual time for them.
func leaveFleet(t *testing.T, c *clustertest.Cluster, node int) {
	t.Helper()
	forEachDevice(1, func(name string) {
		device := mqtt.Connect(t, c, node, name, mqtt.Expiry(3600))
		device.Subscribe(2, name+"/#", "all")
		device.Disconnect()
	})
	time.Sleep(time.Second)
	bubble.DelayAll(c, 40*time.Millisecond)
}

// sessionsOn returns the number of sessions that some nodes have restored or created.
func sessionsOn(c *clustertest.Cluster, nodes ...int) (n int) {
	for _, i := range nodes {
		n += c.Node(i).Broker().Metrics().Sessions
	}
	return n
}

// awaitSessions waits until a node has started to restore sessions, or has so many.
func awaitSessions(t *testing.T, c *clustertest.Cluster, node, least int) {
	t.Helper()
	require.Eventually(t, func() bool { return sessionsOn(c, node) >= least }, time.Minute,
		time.Millisecond)
}

// expectCommands lets every step'th device return to a node. It must get these payloads, and no
// others.
func expectCommands(t *testing.T, c *clustertest.Cluster, node, step int, payloads ...string) {
	t.Helper()
	forEachDevice(step, func(name string) {
		device := mqtt.Connect(t, c, node, name, mqtt.Expiry(3600))
		require.True(t, device.Ack.SessionPresent, name)
		for _, want := range payloads {
			require.Equal(t, want, string(device.Receive().Payload), name)
		}
		device.ExpectNoMessage(time.Second)
	})
}

// What other clients wait for in a failover does not grow with the number of offline clients.
func TestFailoverDoesNotWaitForAbsentClients(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		leaveFleet(t, c, r.Other)
		c.Kill(r.Other)
		awaitSessions(t, c, r.Leader, 2)

		began := time.Now()
		require.Equal(t, packets.Success, pub.Publish(1, "t", "x"))
		require.Equal(t, "x", string(sub.Receive().Payload))
		require.Less(t, time.Since(began), time.Second)
		synctest.Wait() // the successors adopt the sessions in the background
		require.Equal(t, fleetSize+2, sessionsOn(c, r.Publisher, r.Leader))

		// A device that returns waits for no other either.
		expectCommands(t, c, r.Leader, fleetSize/2)
		time.Sleep(10 * time.Second)

		// The routes of the failed node have gone.
		mqtt.Connect(t, c, r.Leader, deviceName(1), mqtt.Clean)
		require.Equal(t, packets.NoMatchingSubscribers,
			mqtt.AwaitCode(pub, deviceName(1)+"/x", packets.NoMatchingSubscribers))
	})
}

// Guarantees 5 and 8 hold for sessions that are not restored yet.
func TestMessagesReachSessionsThatAreNotRestoredYet(t *testing.T) {
	for _, qos := range longtest.Some(t, 1, []packets.QoS{1, 2}) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				leaveFleet(t, c, r.Other)
				const step = 35
				all := mqtt.Numbered(40)
				time.AfterFunc(time.Second, func() { c.Kill(r.Other) })
				forEachDevice(step, func(name string) {
					pub := mqtt.Connect(t, c, r.Publisher, "to "+name, mqtt.Expiry(600))
					for _, payload := range all {
						require.Equal(t, packets.Success, pub.Publish(qos, name+"/x", payload))
					}
				})
				expectCommands(t, c, r.Leader, step, all...)
			}, clustertest.WithDisk())
		})
	}
}

// The failed node returns while its routes still lead to its successors, and gets them in a
// snapshot. Then a successor fails too, and the node inherits its own routes.
func TestSuccessorFailsBeforeItHasRestoredAbsentSessions(t *testing.T) {
	bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		second := 4
		for second == r.Leader || second == r.Publisher || second == r.Other {
			second--
		}
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		leaveFleet(t, c, r.Other)
		require.Equal(t, packets.Success, pub.Publish(1, "all", "before"))
		c.Kill(r.Other)
		awaitSessions(t, c, second, 1)
		c.StartAgain(r.Other)
		c.Kill(second)
		require.Equal(t, packets.Success, pub.Publish(1, "all", "during"))
		c.AwaitServing(r.Other)
		late := mqtt.Connect(t, c, r.Other, "late", mqtt.Clean)
		require.Equal(t, packets.Success, late.Publish(1, "all", "after"))
		expectCommands(t, c, r.Other, longtest.Or(t, 7, 1), "before", "during", "after")
	}, clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.SnapshotEntries = 4 }))
}

func TestRestartCountsAndFindsAbsentClients(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		const last = "device-99" // in the order in which they are adopted
		r := bubble.RolesOf(t, c)
		mqtt.Connect(t, c, r.Other, "gone", mqtt.Clean).Subscribe(1, "gone")
		leaveFleet(t, c, r.Other)
		bubble.DelayAll(c, 100*time.Millisecond)
		restartAll(c)
		require.Equal(t, fleetSize, sessionsOn(c, r.Other))

		// The next start finds the routes of the sessions that have not woken in this one.
		restartAll(c)
		require.Equal(t, fleetSize, sessionsOn(c, r.Other))
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(2, last+"/x", "one"))
		require.Equal(t, packets.Success, pub.Publish(1, "all", "two"))
		device := mqtt.Connect(t, c, r.Leader, last, mqtt.Expiry(3600))
		require.Equal(t, "one", string(device.Receive().Payload))
		expectCommands(t, c, r.Leader, 35, "two")

		time.Sleep(10 * time.Second)
		require.Equal(t, packets.NoMatchingSubscribers, pub.Publish(1, "gone", "x"))
	}, clustertest.WithDisk())
}

// An adopted session counts with its queue at once, and it and its messages expire in time,
// although nothing else wakes it.
func TestAdoptedSessionsCountAndExpire(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		for name, expiry := range map[string]uint32{"brief": 100, "lasting": 3600} {
			device := mqtt.Connect(t, c, r.Other, name, mqtt.Expiry(expiry))
			device.Subscribe(1, "all")
			device.Disconnect()
		}
		b := c.Node(r.Leader).Broker()
		m := shoal.Message{TopicName: "all", QoS: 1, Payload: []byte("x")}
		require.NoError(t, b.Publish(t.Context(), m))
		m.Properties.MessageExpiryInterval = packets.Some(uint32(200))
		require.NoError(t, b.Publish(t.Context(), m))
		published := time.Now()
		expect := func(after time.Duration, sessions, queued int) {
			t.Helper()
			time.Sleep(time.Until(published.Add(after)))
			page, err := b.ClientsPage(t.Context(), shoal.ClientQuery{}, shoal.Paging{})
			require.NoError(t, err)
			require.Len(t, page.Items, sessions)
			require.Equal(t, sessions, sessionsOn(c, r.Leader, r.Publisher))
			for _, client := range page.Items {
				require.Equal(t, queued, client.Queued)
				require.Equal(t, 1, client.Subscriptions)
			}
		}
		time.Sleep(5 * time.Second)
		c.Kill(r.Other)
		expect(30*time.Second, 2, 2)
		expect(99*time.Second, 2, 2)
		expect(102*time.Second, 1, 2)
		// With a shared store, a short queue stays in memory. There an expired message counts until the
		// queue is full, or the client returns.
		if !strings.HasSuffix(t.Name(), "shared_store") {
			expect(205*time.Second, 1, 1)
		}
		time.Sleep(time.Until(published.Add(205 * time.Second)))
		require.Equal(t, 1, mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(3600)).Count(time.Second))
	}, clustertest.WithDisk())
}

// The log of a Replicator without Reporter stays at level 1, which has no inherited routes. Its
// nodes store broadcasts in their lists all the same.
func TestFleetFailsOverAtTheFirstLevel(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		leaveFleet(t, c, r.Other)
		time.Sleep(5 * time.Second) // the sessions fall asleep
		require.Equal(t, packets.Success, pub.Publish(1, "all", "before"))
		c.Kill(r.Other)
		require.Equal(t, packets.Success, pub.Publish(1, "all", "after"))
		expectCommands(t, c, r.Leader, 7, "before", "after")
	}, clustertest.WithLevels(func(int) (oldest, newest int) { return 1, 1 }))
}

// The sessions of a fleet that are due at the same moment end in parts. So a client that connects
// meanwhile stands behind few of them in the log.
func TestFleetExpiresInParts(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		var connected sync.WaitGroup
		connected.Add(fleetSize)
		forEachDevice(1, func(name string) {
			device := mqtt.Connect(t, c, r.Other, name, mqtt.Expiry(2))
			device.Subscribe(1, name)
			connected.Done()
			connected.Wait()
			device.Disconnect()
		})
		bubble.DelayAll(c, 40*time.Millisecond)
		time.Sleep(2*time.Second + 20*time.Millisecond)
		require.Less(t, sessionsOn(c, r.Other), fleetSize)
		require.Positive(t, sessionsOn(c, r.Other))
		time.Sleep(2 * time.Second)
		require.Zero(t, sessionsOn(c, r.Other))
		require.False(t, mqtt.Connect(t, c, r.Leader, deviceName(0)).Ack.SessionPresent)
	})
}
