package tenants_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

func TestSessionsCountForTheCluster(t *testing.T) {
	everywhere(t, setup{config: tenants.Config{Defaults: tenants.Limits{Sessions: 2}}}, func(t *testing.T, w *world) {
		admitted := 0
		for i := range 12 { // each moves, and so would leave room behind
			id := fmt.Sprint(i)
			if w.try(i%3, "acme", id, persistent).Ack.ReasonCode == packets.Success {
				admitted++
				w.connect((i+1)%3, "acme", id, persistent).Disconnect()
			}
		}
		require.Equal(t, 2, admitted)
		w.connect(0, "acme", "0", persistent, cleanStart)
		w.connect(0, "other", "2")
		w.connect(0, "", "2")
		require.NoError(t, w.broker(0).DeleteSession(t.Context(), shoal.TenantPrefix("acme")+"1"))
		w.connect(2, "acme", "new", persistent)
		w.refused(packets.QuotaExceeded, "acme", "another")
		w.limit("acme", tenants.Limits{Sessions: tenants.Unlimited})
		w.connect(2, "acme", "another")
	})
}

func TestConnectionsCountForTheCluster(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{Connections: 2})
		w.connect(2, "acme", "away", persistent).Disconnect()
		w.connect(0, "acme", "a", persistent)
		w.connect(1, "acme", "b")
		w.refused(packets.QuotaExceeded, "acme", "c")
		var b *mqtttest.Client
		for node := range 6 { // the old connections are still open
			w.connect(node%3, "acme", "a", persistent)
			b = w.connect((node+1)%3, "acme", "b")
		}
		w.refused(packets.QuotaExceeded, "acme", "away", persistent)
		b.Disconnect()
		w.connect(2, "acme", "c")
		w.refused(packets.QuotaExceeded, "acme", "b")
		require.EqualValues(t, 2, w.get("acme").Usage.Connections)
	})
}

func TestSubscriptionsCountForTheCluster(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{Subscriptions: 3})
		a, b := w.connect(0, "acme", "a", persistent), w.connect(1, "acme", "b")
		a.Subscribe(1, "1", "2")
		ack := b.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "3"}, {TopicFilter: "4"}}})
		require.Equal(t, []packets.ReasonCode{packets.Success, packets.QuotaExceeded}, ack.ReasonCodes)
		a = w.connect(2, "acme", "a", persistent)
		a.Subscribe(1, "1", "2")
		require.False(t, a.MaySubscribe("5"))
		b.Unsubscribe("3")
		require.True(t, a.MaySubscribe("5"))
	})
}

func TestPlacesOfAFailedNodeAreKept(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for name, wait := range map[string]time.Duration{"at once": 0, "after the failover": 15 * time.Second} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, setup{}, func(t *testing.T, w *world) {
				w.limit("acme", tenants.Limits{Connections: 4, Sessions: 4, Subscriptions: 3})
				w.connect(0, "acme", "lasting", persistent).Subscribe(1, "t")
				w.connect(0, "acme", "passing").Subscribe(1, "t")
				w.connect(1, "acme", "stays").Subscribe(1, "t")
				time.Sleep(time.Second)
				w.cluster.Kill(0)
				time.Sleep(wait)
				w.connect(2, "acme", "newcomer")
				w.refused(packets.QuotaExceeded, "acme", "too many")
				require.True(t, w.connect(1, "acme", "lasting", persistent).Ack.SessionPresent)
				w.connect(2, "acme", "passing").Subscribe(1, "t")
				w.refused(packets.QuotaExceeded, "acme", "too many")
			})
		})
	}
}

func TestPlacesOfClientsThatDoNotReturnBecomeFree(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{Connections: 1})
		w.connect(0, "acme", "a")
		time.Sleep(time.Second)
		w.kill(0)
		w.refused(packets.QuotaExceeded, "acme", "b")
		time.Sleep(time.Minute)
		w.connect(1, "acme", "b")
	})
}

func TestLoweredLimitThrowsNobodyOut(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		var clients []*mqtttest.Client
		for i := range 6 {
			c := w.connect(i%3, "acme", fmt.Sprint(i))
			c.Subscribe(1, "t")
			c.PublishRetained(1, fmt.Sprint("retained/", i), "x")
			clients = append(clients, c)
		}
		w.limit("acme", tenants.Limits{Connections: 2, Sessions: 2, Subscriptions: 2, RetainedMessages: 2})
		time.Sleep(2 * time.Minute)
		w.refused(packets.QuotaExceeded, "acme", "new")
		require.False(t, clients[1].MaySubscribe("more"))
		require.False(t, clients[1].PublishRetained(1, "retained/0", "y").IsError())
		require.Equal(t, packets.QuotaExceeded, clients[1].PublishRetained(1, "retained/new", "y"))
		if w.cluster != nil {
			w.kill(0)
		}
		for _, c := range clients {
			c.Close()
		}
		time.Sleep(5 * time.Second)
		for i := range clients {
			clients[i] = w.connect(1+i%2, "acme", fmt.Sprint(i))
			clients[i].Subscribe(1, "t")
		}
		got := w.get("acme").Usage
		require.Equal(t, []int64{6, 6, 6, 6}, []int64{got.Connections, got.Sessions, got.Subscriptions, got.RetainedMessages})

		clients[0].Disconnect() // it stays away, so its place goes
		time.Sleep(4 * time.Minute)
		w.refused(packets.QuotaExceeded, "acme", "0")
	})
}

func TestQueuedBytesCountForTheCluster(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		const limit = 100_000
		w.limit("acme", tenants.Limits{QueuedBytes: limit})
		for _, tenant := range []string{"acme", "other"} {
			for node := range 3 {
				c := w.connect(node, tenant, fmt.Sprint(node), persistent)
				c.Subscribe(1, "t")
				c.Disconnect()
			}
			pub := w.connect(0, tenant, "pub")
			for range 100 {
				pub.Publish(1, "t", strings.Repeat("x", 1000))
			}
		}
		require.InDelta(t, limit*1.1, w.get("acme").Usage.QueuedBytes, limit*0.12)
		require.Equal(t, 100, w.connect(0, "other", "1", persistent).Count(time.Second))
	})
}

func retainedOf(w *world, prefix string) int {
	list, err := w.broker(1).Retained(prefix + "#")
	require.NoError(w.t, err)
	return len(list)
}

func TestRetainedMessagesCountForTheCluster(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{RetainedMessages: 2})
		w.limit("bytes", tenants.Limits{RetainedBytes: 250})
		for _, tenant := range []string{"acme", "bytes"} {
			pub := w.connect(0, tenant, "pub")
			for i := range 50 { // without waiting for the replicated log
				pub.PublishAsync(&packets.Publish{TopicName: fmt.Sprint(i), Payload: make([]byte, 100), Retain: true})
			}
			time.Sleep(time.Second)
			require.Equal(t, 2, retainedOf(w, shoal.TenantPrefix(tenant)), tenant)
			pub.Disconnect()
		}
		pub := w.connect(2, "acme", "other")
		require.Equal(t, packets.QuotaExceeded, pub.PublishRetained(1, "new", "x"))
		pub.PublishRetained(1, "0", "")
		require.False(t, pub.PublishRetained(1, "new", "x").IsError())
	})
}

func TestDelayedMessagesKeepTheLimits(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{RetainedMessages: 2, DelayedMessages: 50})
		sub := w.connect(1, "acme", "sub")
		sub.Subscribe(1, "#")
		var pubs []*mqtttest.Client
		for node := range 3 {
			pubs = append(pubs, w.connect(node, "acme", fmt.Sprint(node)))
		}
		for i := range 60 {
			code := pubs[i%3].PublishRetained(1, fmt.Sprintf("$delayed/60:%d/t/%[1]d", i), "x")
			require.Equal(t, i >= 50, code == packets.QuotaExceeded, i)
		}
		require.False(t, pubs[0].PublishRetained(1, "$delayed/60:0/t/0", "y").IsError(), "it replaces one")
		require.False(t, w.connect(0, "other", "0").Publish(1, "$delayed/60/t", "x").IsError())
		require.EqualValues(t, 50, w.get("acme").Usage.DelayedMessages)
		require.Equal(t, 50, sub.Count(70*time.Second))
		// The messages of the three publishers are published side by side, so each can get the last place.
		require.Contains(t, []int{2, 3, 4}, retainedOf(w, shoal.TenantPrefix("acme")))

		w.limit("acme", tenants.Limits{DelayedBytes: 1500})
		require.False(t, pubs[0].Publish(1, "$delayed/60/t", strings.Repeat("x", 1000)).IsError())
		require.Equal(t, packets.QuotaExceeded, pubs[1].Publish(1, "$delayed/60/t", strings.Repeat("x", 1000)))
	})
}

func TestRatesHoldHoweverTheClientsAreSpread(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		const seconds = 20
		applied := w.cluster.Node(1).Status().AppliedIndex
		for name, c := range map[string]struct {
			limits tenants.Limits
			nodes  []int
		}{
			"one node":  {tenants.Limits{MessagesPerSecond: 20}, []int{0, 0}},
			"all nodes": {tenants.Limits{MessagesPerSecond: 20}, []int{0, 1, 2}},
			"uneven":    {tenants.Limits{BytesPerSecond: 20 * 1000}, []int{0, 0, 0, 0, 1}},
		} {
			w.limit(name, c.limits)
			var clients []*mqtttest.Client
			for i, node := range c.nodes {
				clients = append(clients, w.connect(node, name, fmt.Sprint(i)))
			}
			var accepted atomic.Int64
			var wg sync.WaitGroup
			end := time.Now().Add(seconds * time.Second)
			for _, pub := range clients {
				wg.Go(func() {
					for time.Now().Before(end) && !pub.Publish(1, "t", strings.Repeat("x", 992)).IsError() {
						accepted.Add(1)
					}
				})
			}
			wg.Wait()
			require.GreaterOrEqual(t, accepted.Load(), int64(20*seconds), name)
			require.LessOrEqual(t, accepted.Load(), int64(20*(seconds+4)), name)
		}
		require.Less(t, w.cluster.Node(1).Status().AppliedIndex-applied, uint64(200), "entries for 1,200 messages")
	})
}

// A takeover lets the old connection handle what has arrived.
func TestTakeoversDoNotPassTheRates(t *testing.T) {
	inBubble(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{MessagesPerSecond: 1})
		sub := w.connect(0, "acme", "sub")
		sub.Subscribe(1, "t")
		for i := range 10 {
			var burst []byte
			for id := range uint16(20) {
				qos := uint16(i % 2)
				burst, _ = packets.Append(burst, &packets.Publish{TopicName: "t", QoS: packets.QoS(qos), PacketID: qos * (id + 1)}, packets.V5)
			}
			w.connect(0, "acme", "pub").SendRaw(burst)
			time.Sleep(time.Millisecond)
		}
		pub := w.connect(0, "acme", "pub")
		time.Sleep(time.Second)
		sub.Quiesce()
		require.Len(t, sub.Stashed(), 1)
		began := time.Now()
		pub.Publish(1, "t", "x")
		require.Zero(t, time.Since(began), "what was not accepted has left no debt")
	})
}

// A node that restarts has forgotten what the others have reported.
func TestRestartedNodeLearnsTheQueuesOfOthers(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inCluster(t, setup{cluster: []clustertest.Option{clustertest.WithDisk()}}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{QueuedBytes: 10_000})
		fillQueue := func(node int) {
			c := w.connect(node, "acme", fmt.Sprint(node), persistent)
			c.Subscribe(1, fmt.Sprint(node))
			c.Disconnect()
			pub := w.connect(node, "acme", fmt.Sprint("pub", node))
			time.Sleep(time.Second)
			for range 20 {
				pub.Publish(1, fmt.Sprint(node), strings.Repeat("x", 1000))
			}
		}
		fillQueue(1)
		time.Sleep(time.Second)
		w.cluster.Kill(0)
		w.cluster.Restart(0)
		fillQueue(0)
		time.Sleep(time.Second) // the other node makes room
		require.InDelta(t, 9500, w.get("acme").Usage.QueuedBytes, 500)
	})
}
