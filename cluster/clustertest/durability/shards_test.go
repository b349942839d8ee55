//go:build integration

package durability_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/shards"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// shardedSite is three nodes whose store has three shards. Shard 0 has the slot of the session
// "sick" and nothing else that the tests use.
type shardedSite struct {
	*clustertest.Cluster
	t      *testing.T
	store  *clustertest.SharedStorage
	layout *shards.Layout
}

var sickSlot = shards.SlotOf(kv.SessionPrefix + "sick")

func withShards(t *testing.T, fn func(t *testing.T, c *shardedSite)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &shardedSite{t: t, store: clustertest.NewSharedStorage()}
		c.layout = shards.Split(t, c.store, 3)
		for slot := range shards.Slots {
			c.layout.Move(slot, 1+slot%2)
		}
		c.layout.Move(sickSlot, 0)
		c.Cluster = clustertest.New(t, 3, clustertest.WithSharedStorage(c.store),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAnonymous(), shoal.WithRefusalCodes()}
			}))
		time.Sleep(2 * time.Second) // until each shard has its canaries
		fn(t, c)
	})
}

// subscriber connects a persistent session that subscribes to its own name.
func (c *shardedSite) subscriber(node int, id string, opts ...mqtt.ConnectOption) *mqtttest.Client {
	c.t.Helper()
	cl := mqtt.Connect(c.t, c.Cluster, node, id, append(opts, mqtt.Clean, mqtt.Expiry(3600))...)
	cl.Subscribe(2, id)
	return cl
}

func (c *shardedSite) problems() string {
	c.t.Helper()
	s, err := c.Node(2).Broker().ClusterStatus(c.t.Context())
	require.NoError(c.t, err)
	return strings.Join(s.Problems, "\n")
}

// promptly fails if fn takes as long as a wait for a failing shard, in virtual time.
func promptly(t *testing.T, fn func()) {
	t.Helper()
	began := time.Now()
	fn()
	require.Less(t, time.Since(began), 900*time.Millisecond)
}

// A shard or a slot that fails concerns its sessions and their publishers. All else goes on at full
// speed, from the first moment, even if both kinds of messages share the link between two nodes.
func TestFailingShardConcernsOnlyItsSessions(t *testing.T) {
	for name, fault := range longtest.SomeOf(t, 1, map[string]struct {
		begin func(l *shards.Layout)
		named string
	}{
		"fails": {func(l *shards.Layout) { l.Set(0, shards.Fails) }, "shard shard-0.0 of the store is failing"},
		"hangs": {func(l *shards.Layout) { l.Set(0, shards.Hangs) }, "shard shard-0.0 of the store is failing"},
		"open slot": {
			func(l *shards.Layout) { l.Open(sickSlot) },
			fmt.Sprintf("shard slot %d of the store is failing", sickSlot),
		},
	}) {
		t.Run(name, func(t *testing.T) {
			withShards(t, func(t *testing.T, c *shardedSite) {
				c.subscriber(0, "sick").Close()
				well := c.subscriber(0, "well")
				toSick := mqtt.Connect(t, c.Cluster, 1, "to-sick", mqtt.Clean)
				toWell := mqtt.Connect(t, c.Cluster, 1, "to-well", mqtt.Clean, mqtt.Expiry(3600))
				require.Equal(t, packets.Success, toSick.Publish(1, "sick", "before"))

				fault.begin(c.layout)
				for round := range 12 {
					waiting := &packets.Publish{TopicName: "sick", QoS: 1, Payload: []byte("refused")}
					toSick.PublishAsync(waiting)
					text := fmt.Sprint(round)
					promptly(t, func() {
						require.Equal(t, packets.Success, toWell.Publish(packets.QoS(1+round%2), "well", text))
						require.Equal(t, text, string(well.Receive().Payload))
						require.False(t, toWell.PublishRetained(1, "retained", text).IsError())
					})
					promptly(t, func() {
						well.Disconnect()
						well = mqtt.Connect(t, c.Cluster, (round+1)%2*2, "well", mqtt.Expiry(3600))
						require.True(t, well.Ack.SessionPresent)
					})
					promptly(t, func() { c.subscriber(0, "new", mqtt.Will("gone", "", 1, 0)).Disconnect() })
					require.True(t, toSick.Published(waiting).IsError())
				}
				require.Contains(t, c.problems(), fault.named)
				require.NotContains(t, c.problems(), "shard-1")

				c.layout.Set(0, shards.Works)
				c.layout.Move(sickSlot, 0)
				require.Equal(t, packets.Success, mqtt.AwaitCode(toSick, "sick", packets.Success))
				time.Sleep(7 * time.Second)
				require.Empty(t, c.problems())
				restartAll(c.Cluster)
				sick := mqtt.Connect(t, c.Cluster, 2, "sick", mqtt.Expiry(3600))
				require.Equal(t, "before", string(sick.Receive().Payload))
			})
		})
	}
}

func TestFullShardRefusesOnlyItsMessages(t *testing.T) {
	withShards(t, func(t *testing.T, c *shardedSite) {
		c.subscriber(0, "sick").Close()
		c.subscriber(0, "well").Close()
		c.layout.Set(0, shards.Full)
		time.Sleep(2 * time.Second)
		for node := range 2 {
			pub := mqtt.Connect(t, c.Cluster, node, "pub", mqtt.Clean)
			require.Equal(t, packets.QuotaExceeded, pub.Publish(1, "sick", "no room"))
			require.Equal(t, packets.Success, pub.Publish(1, "well", "room"))
		}
		require.Contains(t, c.problems(), "shard shard-0.0 of the store is full")
	})
}

// A message that waits for a shard is acknowledged when a replica takes over, or its slot moves.
func TestWaitingMessageFollowsItsSession(t *testing.T) {
	for name, mend := range map[string]func(l *shards.Layout){
		"takeover": func(l *shards.Layout) { l.TakeOver(0) },
		"move":     func(l *shards.Layout) { l.Move(sickSlot, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			withShards(t, func(t *testing.T, c *shardedSite) {
				c.subscriber(0, "sick").Close()
				pub := mqtt.Connect(t, c.Cluster, 1, "pub", mqtt.Clean)
				c.layout.Set(0, shards.Fails)
				waiting := &packets.Publish{TopicName: "sick", QoS: 2, Payload: []byte("waits")}
				pub.PublishAsync(waiting)
				pub.ExpectNothing(2 * time.Second)
				mend(c.layout)
				require.Equal(t, packets.Success, pub.Published(waiting))
				time.Sleep(4 * time.Second)
				require.Empty(t, c.problems())
				restartAll(c.Cluster)
				sick := mqtt.Connect(t, c.Cluster, 2, "sick", mqtt.Expiry(3600))
				require.Equal(t, "waits", string(sick.Receive().Payload))
			})
		})
	}
}

// Each shard is checked for lost data by itself.
func TestLossOnOneShardIsNoticed(t *testing.T) {
	for shard := range 3 {
		withShards(t, func(t *testing.T, c *shardedSite) {
			ids := []string{"sick", "a", "b", "c", "d", "e"}
			pub := mqtt.Connect(t, c.Cluster, 1, "pub", mqtt.Clean)
			for _, id := range ids {
				c.subscriber(0, id).Close()
				require.Equal(t, packets.Success, pub.Publish(1, id, "kept"))
			}
			store := c.store.Storage("test")
			lost := 0
			require.NoError(t, store.Spaces(t.Context(), "", func(space string) error {
				if c.layout.Owner(space) != shard {
					return nil
				}
				if strings.HasPrefix(space, kv.SessionPrefix) {
					lost++
				}
				return store.Commit(t.Context(), []shoal.Op{{Space: space}})
			}))
			require.NotZero(t, lost)
			time.Sleep(3 * time.Second)
			restartAll(c.Cluster)
			for _, id := range ids {
				sub := mqtt.Connect(t, c.Cluster, 2, id, mqtt.Expiry(3600))
				require.Equal(t, "kept", string(sub.Receive().Payload))
			}
		})
	}
}
