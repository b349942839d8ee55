package durability_test

import (
	"fmt"
	"testing"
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

func withDurability(d shoal.Durabilities) clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithDurability(d)}
	})
}

// slowDisks gives each write and each sync a duration, so that a cut finds some of them under way.
func slowDisks(c *clustertest.Cluster, delay time.Duration) {
	for i := range c.Nodes() {
		c.SlowDisk(i, delay)
	}
}

// cutAll cuts the power of three nodes, and returns when they serve again.
func cutAll(c *clustertest.Cluster) {
	c.CutPower(0, 1, 2)
	slowDisks(c, 0)
	for i := range 3 {
		c.StartAgain(i)
	}
	for i := range 3 {
		c.AwaitServing(i)
	}
}

// confirmation is something that a client or an operator is told is done. do returns with that
// answer. At its start, the client "dev" is connected to node 0, and has subscribed to "in".
type confirmation struct {
	do    func(t *testing.T, c *clustertest.Cluster, dev *mqtttest.Client)
	check func(t *testing.T, c *clustertest.Cluster)
}

func resume(t *testing.T, c *clustertest.Cluster, id string) *mqtttest.Client {
	t.Helper()
	cl := mqtt.Connect(t, c, 2, id, mqtt.Expiry(600))
	require.True(t, cl.Ack.SessionPresent)
	return cl
}

func requireSubscribed(topic string, want bool) func(*testing.T, *clustertest.Cluster) {
	return func(t *testing.T, c *clustertest.Cluster) {
		dev := mqtt.Connect(t, c, 2, "dev", mqtt.Expiry(600))
		require.Equal(t, want, dev.Unsubscribe(topic)[0] == packets.Success)
	}
}

func requireRetained(want int) func(*testing.T, *clustertest.Cluster) {
	return func(t *testing.T, c *clustertest.Cluster) {
		found, err := c.Node(2).Broker().Retained("state/#")
		require.NoError(t, err)
		require.Len(t, found, want)
	}
}

func requireBans(want int) func(*testing.T, *clustertest.Cluster) {
	return func(t *testing.T, c *clustertest.Cluster) {
		require.Len(t, c.Node(2).Broker().Bans(), want)
	}
}

func requireEmptyQueue(t *testing.T, c *clustertest.Cluster) {
	resume(t, c, "dev").ExpectNoMessage(time.Second)
}

func cleanStartOn(node int, expiry uint32) confirmation {
	return confirmation{func(t *testing.T, c *clustertest.Cluster, _ *mqtttest.Client) {
		mqtt.Connect(t, c, node, "dev", mqtt.Clean, mqtt.Expiry(expiry))
	}, requireSubscribed("in", false)}
}

func publishIn(t *testing.T, c *clustertest.Cluster, qos packets.QoS) {
	t.Helper()
	require.Equal(t, packets.Success,
		mqtt.Connect(t, c, 1, "pub", mqtt.Clean).Publish(qos, "in", "once"))
}

func confirmations() map[string]confirmation {
	type (
		cluster = clustertest.Cluster
		client  = mqtttest.Client
	)
	ban := shoal.Ban{ClientID: "bad"}
	return map[string]confirmation{
		"PUBACK": {
			func(t *testing.T, c *cluster, _ *client) { publishIn(t, c, 1) },
			func(t *testing.T, c *cluster) { mqtt.Once(resume(t, c, "dev")) },
		},
		"SUBACK": {
			func(_ *testing.T, _ *cluster, dev *client) { dev.Subscribe(1, "more") },
			requireSubscribed("more", true),
		},
		"UNSUBACK": {
			func(_ *testing.T, _ *cluster, dev *client) { dev.Unsubscribe("in") },
			requireSubscribed("in", false),
		},
		"a new session": {func(t *testing.T, c *cluster, _ *client) {
			mqtt.Connect(t, c, 1, "new", mqtt.Expiry(600))
		}, func(t *testing.T, c *cluster) { resume(t, c, "new") }},
		"Clean Start":                          cleanStartOn(0, 600),
		"Clean Start without expiry":           cleanStartOn(0, 0),
		"Clean Start on another node":          cleanStartOn(1, 600),
		"Clean Start without expiry elsewhere": cleanStartOn(1, 0),
		"a will": {func(t *testing.T, c *cluster, _ *client) {
			mqtt.Connect(t, c, 1, "new", mqtt.Clean, mqtt.Will("in", "once", 1, 0))
		}, func(t *testing.T, c *cluster) { mqtt.Once(resume(t, c, "dev")) }},
		"PUBCOMP frees the identifier": {func(t *testing.T, c *cluster, _ *client) {
			pub := mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(600))
			pub.Publish(2, "nowhere", "first")
		}, func(t *testing.T, c *cluster) {
			resume(t, c, "pub").Publish(2, "in", "once")
			mqtt.Once(resume(t, c, "dev"))
		}},
		"a PUBLISH of QoS 2 keeps its identifier": {func(t *testing.T, c *cluster, dev *client) {
			pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
			pub.Send(&packets.Publish{TopicName: "in", QoS: 2, PacketID: 1})
			dev.NextPublish()
		}, func(t *testing.T, c *cluster) { require.True(t, resume(t, c, "dev").NextPublish().Dup) }},
		"PUBREL ends a message": {func(t *testing.T, c *cluster, dev *client) {
			publishIn(t, c, 2)
			dev.Send(&packets.PubRec{PacketID: dev.NextPublish().PacketID})
			dev.Expect(packets.TypePubRel)
		}, func(t *testing.T, c *cluster) { resume(t, c, "dev").Expect(packets.TypePubRel) }},
		"a retained message": {func(_ *testing.T, _ *cluster, dev *client) {
			dev.PublishRetained(1, "state/1", "on")
		}, requireRetained(1)},
		"DeleteRetained": {func(t *testing.T, c *cluster, dev *client) {
			dev.PublishRetained(1, "state/1", "on")
			_, err := c.Node(1).Broker().DeleteRetained(t.Context(), "state/#")
			require.NoError(t, err)
		}, requireRetained(0)},
		"Ban": {func(t *testing.T, c *cluster, _ *client) {
			require.NoError(t, c.Node(1).Broker().Ban(t.Context(), ban))
		}, requireBans(1)},
		"Unban": {func(t *testing.T, c *cluster, _ *client) {
			require.NoError(t, c.Node(1).Broker().Ban(t.Context(), ban))
			time.Sleep(time.Second)
			_, err := c.Node(1).Broker().Unban(t.Context(), ban)
			require.NoError(t, err)
		}, requireBans(0)},
		"DeleteSession": {func(t *testing.T, c *cluster, _ *client) {
			require.NoError(t, c.Node(1).Broker().DeleteSession(t.Context(), "dev"))
		}, func(t *testing.T, c *cluster) {
			require.False(t, mqtt.Connect(t, c, 2, "dev", mqtt.Expiry(600)).Ack.SessionPresent)
		}},
		"ClearQueue": {func(t *testing.T, c *cluster, dev *client) {
			dev.Disconnect()
			publishIn(t, c, 1)
			_, err := c.Node(1).Broker().ClearQueue(t.Context(), "dev")
			require.NoError(t, err)
		}, requireEmptyQueue},
		"SubscribeClient": {func(t *testing.T, c *cluster, _ *client) {
			err := c.Node(1).Broker().SubscribeClient(t.Context(), "dev",
				packets.Subscription{TopicFilter: "more", QoS: 1})
			require.NoError(t, err)
		}, requireSubscribed("more", true)},
		"a record of a table": {func(t *testing.T, c *cluster, _ *client) {
			_, err := c.Node(1).Broker().Table("t").Put(t.Context(),
				shoal.Record{Key: "k", Value: []byte("v")})
			require.NoError(t, err)
		}, func(t *testing.T, c *cluster) {
			_, err := c.Node(2).Broker().Table("t").Get(t.Context(), "k")
			require.NoError(t, err)
		}},
	}
}

// With the default settings, whatever was confirmed survives a power cut right after the answer.
func TestConfirmedSurvivesAPowerCut(t *testing.T) {
	for name, what := range longtest.Cases(t, confirmations(), "PUBACK", "Ban", "a will",
		"PUBCOMP frees the identifier") {
		t.Run(name, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				dev := mqtt.Connect(t, c, 0, "dev", mqtt.Expiry(600))
				dev.Subscribe(2, "in")
				time.Sleep(time.Second) // all nodes vote
				slowDisks(c, time.Millisecond)
				what.do(t, c, dev)
				cutAll(c)
				what.check(t, c)
			}, clustertest.WithDisk())
		})
	}
}

// Two nodes lose their power, and elect a leader while the third one is cut off. The third one has
// applied nothing that they have lost, although no client had waited for it.
func TestSurvivorOfAPowerCutAgreesWithTheOthers(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		time.Sleep(time.Second) // all nodes vote
		for i := range 20 {
			pub.PublishRetained(0, fmt.Sprint("state/", i), "on")
			time.Sleep(time.Millisecond)
		}
		c.Partition([]int{0, 1}, []int{2})
		c.CutPower(0, 1)
		c.StartAgain(0)
		c.StartAgain(1)
		time.Sleep(3 * time.Second)
		c.Heal()
		for i := range 3 {
			c.AwaitServing(i)
			found, err := c.Node(i).Broker().Retained("state/#")
			require.NoError(t, err)
			require.Len(t, found, 20, "node %d", i)
		}
	}, clustertest.WithDisk())
}

// While the syncs stall, a message is acknowledged unless it needs them.
func TestWhichMessagesWaitForTheDisks(t *testing.T) {
	quorum := shoal.DurabilityQuorum
	for name, tt := range map[string]struct {
		durabilities shoal.Durabilities
		expiry       uint32
		waits        bool
	}{
		"the default":     {shoal.Durabilities{}, 600, true},
		"a clean session": {shoal.Durabilities{}, 0, false},
		"quorum":          {shoal.Durabilities{Broker: quorum}, 600, false},
		"quorum for the topic": {
			shoal.Durabilities{Topics: map[string]shoal.Durability{"t": quorum}}, 600, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(tt.expiry)).Subscribe(1, "t")
				pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
				time.Sleep(time.Second) // all nodes vote
				for i := range 3 {
					c.StallSyncs(i)
				}
				defer c.CutPower(0, 1, 2)
				for range 3 {
					pub.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: pub.ID()})
					_, err := pub.Read(100 * time.Millisecond)
					require.Equal(t, tt.waits, err != nil, "%v", err)
				}
			}, clustertest.WithDisk(), withDurability(tt.durabilities))
		})
	}
}

// Clients that connect at the same time share their syncs, and so do their messages.
func TestSyncsAreShared(t *testing.T) {
	const clients, delay = 200, 10 * time.Millisecond
	const round = 4 * delay // a write and a sync by the leader, and then by a follower
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600)).Subscribe(1, "t")
		time.Sleep(time.Second) // all nodes vote
		slowDisks(c, delay)
		all := make([]*mqtttest.Client, clients)
		for i := range all {
			all[i] = mqtt.Dial(t, c, i%3)
		}
		began := time.Now()
		for i, cl := range all {
			mqtt.SendConnect(cl, fmt.Sprint("client", i), mqtt.Clean)
		}
		for _, cl := range all {
			cl.Expect(packets.TypeConnAck)
		}
		require.LessOrEqual(t, time.Since(began), 5*round)
		began = time.Now()
		for _, cl := range all {
			cl.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 1})
		}
		for _, cl := range all {
			cl.Expect(packets.TypePubAck)
		}
		require.LessOrEqual(t, time.Since(began), 4*round)
	}, clustertest.WithDisk())
}
