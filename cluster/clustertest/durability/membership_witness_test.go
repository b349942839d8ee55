//go:build integration

package durability_test

import (
	"io"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// witness is the number of the witness, unless a test says otherwise. 0 and 1 are the servers.
const witness = 2

// witnessesAre makes witnesses of the nodes that the list has when they start.
func witnessesAre(list *[]int) clustertest.Option {
	return clustertest.WithConfig(func(i int, c *cluster.Config) {
		c.Witness = slices.Contains(*list, i)
	})
}

func withWitness() clustertest.Option { return witnessesAre(&[]int{witness}) }

func awaitThat(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(5 * time.Millisecond) {
		require.Less(t, time.Since(began), 30*time.Second, "waiting until %s", what)
	}
}

func awaitLeaderIs(t *testing.T, c *clustertest.Cluster, node int) {
	t.Helper()
	awaitThat(t, c.Node(node).Name+" leads", func() bool { return c.Leader() == node })
}

func clusterStatus(t *testing.T, c *clustertest.Cluster, node int) shoal.ClusterStatus {
	t.Helper()
	s, err := c.Node(node).Broker().ClusterStatus(t.Context())
	require.NoError(t, err)
	return s
}

// queueOn leaves a session on a node, which has subscribed to its ClientID and has one message.
func queueOn(t *testing.T, c *clustertest.Cluster, node int, id string) {
	t.Helper()
	sub := mqtt.Connect(t, c, node, id, mqtt.Expiry(3600))
	sub.Subscribe(1, id)
	sub.Disconnect()
	publishOn(t, c, node, id, "first")
}

func publishOn(t *testing.T, c *clustertest.Cluster, node int, topic, payload string) {
	t.Helper()
	pub := mqtt.Connect(t, c, node, "publisher", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Publish(1, topic, payload))
	pub.Disconnect()
}

// expectQueue publishes a last message to a session of queueOn, and expects all of them.
func expectQueue(t *testing.T, c *clustertest.Cluster, node int, id string, between ...string) {
	t.Helper()
	publishOn(t, c, node, id, "last")
	sub := mqtt.Connect(t, c, node, id, mqtt.Expiry(3600))
	for _, want := range slices.Concat([]string{"first"}, between, []string{"last"}) {
		require.Equal(t, want, string(sub.Receive().Payload))
	}
	sub.Disconnect()
}

func delayTo(c *clustertest.Cluster, node int, d time.Duration) {
	for i := range c.Nodes() {
		if i != node {
			c.Network().SetDelay(c.Node(i).Name, c.Node(node).Name, d)
			c.Network().SetDelay(c.Node(node).Name, c.Node(i).Name, d)
		}
	}
}

// slowestAnswer returns the longest time that a CONNECT, SUBSCRIBE or PUBLISH takes in a few
// seconds, in which a session moves between the servers and has a will.
func slowestAnswer(t *testing.T, c *clustertest.Cluster) (slowest time.Duration) {
	t.Helper()
	timed := func(do func()) {
		began := time.Now()
		do()
		slowest = max(slowest, time.Since(began))
	}
	for i := range longtest.Or(t, 2, 8) {
		var sub, pub *mqtttest.Client
		topic := "t/" + strconv.Itoa(i) + "/" + time.Now().Format("150405")
		timed(func() {
			sub = mqtt.Connect(t, c, i%2, "roamer", mqtt.Expiry(3600), mqtt.Will("gone", "x", 1, 0))
		})
		timed(func() { pub = mqtt.Connect(t, c, 1-i%2, "pub", mqtt.Clean) })
		timed(func() { sub.Subscribe(2, topic, "$share/g/"+topic) })
		timed(func() { require.Equal(t, packets.Success, pub.PublishRetained(1, topic, "x")) })
		timed(func() { require.Equal(t, packets.Success, pub.Publish(2, topic, "x")) })
		sub.Disconnect()
		pub.Disconnect()
		time.Sleep(longtest.Or(t, time.Second, 400*time.Millisecond))
	}
	return slowest
}

// The link between the servers and their disks take no time, so any wait is for the witness.
func TestWitnessDelaysNoAnswer(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		for _, f := range []struct {
			name       string
			begin, end func()
		}{
			{
				"far", func() { delayTo(c, witness, 50*time.Millisecond) },
				func() { delayTo(c, witness, 0) },
			},
			{"cut from the leader", func() { c.Cut(0, witness) }, c.Heal},
			{"slow", func() { c.SlowDisk(witness, time.Second) }, func() { c.SlowDisk(witness, 0) }},
			{"frozen", func() { c.Pause(witness) }, func() { c.Resume(witness) }},
			{"full", func() { c.FullDisk(witness, true) }, func() { c.FullDisk(witness, false) }},
			{"killed", func() { c.Kill(witness) }, func() {}},
			{"wiped", func() { c.Wipe(witness); c.StartAgain(witness) }, func() {}},
			{"stopped", func() { c.Stop(witness) }, func() { c.StartAgain(witness) }},
		} {
			f.begin()
			require.Zero(t, slowestAnswer(t, c), f.name)
			f.end()
			if f.name != "killed" {
				c.AwaitServing(witness)
			}
		}
		require.Equal(t, 0, c.Leader())
	}, withWitness(), clustertest.WithDisk())
}

// The other server lacks the last entries, so only the witness can be elected.
func TestWitnessLeadsUntilTheServerHasCaughtUp(t *testing.T) {
	all := []time.Duration{120 * time.Millisecond, 50 * time.Millisecond, 0}
	for _, away := range longtest.Or(t, all[:1], all) {
		t.Run(away.String(), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				delayTo(c, witness, away)
				queueOn(t, c, 0, "s")
				c.Partition([]int{0, witness}, []int{1})
				time.Sleep(3 * time.Second)
				publishOn(t, c, 0, "s", "only on the witness")
				c.Kill(0)
				c.Heal()
				awaitLeaderIs(t, c, 1)
				c.AwaitServing(1)
				expectQueue(t, c, 1, "s", "only on the witness")
				time.Sleep(5 * time.Second)
				require.Equal(t, 1, c.Leader())
			}, withWitness())
		})
	}
}

func TestEitherServerFailsBesideAWitness(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		delayTo(c, witness, 50*time.Millisecond)
		for round, lost := range []int{1, 0, 1, 0} {
			var ids []string
			for i := range 4 { // some of them would go to the third node
				ids = append(ids, "s"+strconv.Itoa(10*round+i))
				queueOn(t, c, lost, ids[i])
			}
			stays := mqtt.Connect(t, c, 1-lost, "stays", mqtt.Clean)
			stays.Subscribe(1, "gone")
			mqtt.Connect(t, c, lost, "dies", mqtt.Clean, mqtt.Will("gone", "once", 1, 0))
			c.Kill(lost)
			mqtt.Once(stays)
			for _, id := range ids {
				expectQueue(t, c, 1-lost, id)
			}
			require.Equal(t, 1-lost, c.Leader())
			c.Restart(lost)
		}
	}, withWitness())
}

// The server that was the last one has all sessions, and only the other one returns.
func TestBothServersGoAndOneReturns(t *testing.T) {
	for name, end := range map[string]func(*clustertest.Cluster, int){
		"stopped": (*clustertest.Cluster).Stop, "killed": (*clustertest.Cluster).Kill,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				queueOn(t, c, 0, "a")
				end(c, 0)
				queueOn(t, c, 1, "b")
				end(c, 1)
				time.Sleep(10 * time.Second)
				require.Equal(t, shoal.HealthDown, clusterStatus(t, c, witness).Health)
				c.Restart(0)
				expectQueue(t, c, 0, "a")
				expectQueue(t, c, 0, "b")
			}, withWitness(), clustertest.WithDisk())
		})
	}
}

// Both servers have lost their disks, and get the state from a snapshot of the witness.
func TestServersGetEverythingFromTheWitness(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		queueOn(t, c, 0, "s")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		for i := range 60 {
			require.False(t, pub.PublishRetained(1, "r", strconv.Itoa(i)).IsError())
		}
		time.Sleep(2 * time.Second)
		for server := range 2 {
			c.Kill(server)
			c.Wipe(server)
		}
		c.StartAgain(0)
		c.Restart(1)
		c.AwaitServing(0)
		expectQueue(t, c, 1, "s")
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "r")
		require.Equal(t, "59", string(sub.Receive().Payload))
		require.False(t, sub.PublishRetained(1, "other", "x").IsError())
	}, clustertest.WithDisk(), clustertest.WithConfig(func(i int, c *cluster.Config) {
		c.Witness = i == witness
		c.SnapshotEntries = 16
		c.SnapshotBytes = 512
	}))
}

func TestWitnessRefusesWhatNeedsAServer(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(witness).Broker()
		ctx := t.Context()
		second := func(_ any, err error) error { return err }
		began := time.Now()
		for name, err := range map[string]error{
			"Publish":      b.Publish(ctx, shoal.Message{TopicName: "t"}),
			"PublishBatch": b.PublishBatch(ctx, []shoal.Message{{TopicName: "t"}})[0],
			"Subscribe":    second(b.Subscribe(ctx, []string{"t"}, shoal.SubscribeOptions{})),
			"Request":      second(b.Request(ctx, shoal.Message{TopicName: "t"})),
			"Dial":         second(b.Dial(ctx)),
			"Listen":       second(b.Listen(ctx, "tcp://127.0.0.1:0")),
			"Ban":          b.Ban(ctx, shoal.Ban{ClientID: "c"}),
			"Backup":       second(b.Backup(ctx, io.Discard, shoal.BackupOptions{})),
			"Rebalance":    second(b.Rebalance(ctx, shoal.RebalanceOptions{})),
			"Retained":     second(b.DeleteRetained(ctx, "#")),
			"Table":        second(b.Table("t").Put(ctx, shoal.Record{Key: "k"})),
		} {
			require.ErrorIs(t, err, shoal.ErrNotServing, name)
			require.ErrorContains(t, err, "witness", name)
		}
		require.Zero(t, time.Since(began))

		near, far := net.Pipe()
		require.NoError(t, b.ServeConn(far))
		ack := mqtt.Over(t, near).TryConnect(&packets.Connect{ProtocolVersion: packets.V5})
		require.Equal(t, packets.ServerUnavailable, ack.ReasonCode)

		err := c.Node(0).Broker().DrainNode(ctx, "c03", shoal.DrainOptions{})
		require.ErrorContains(t, err, "is a witness")
	}, withWitness())
}

func TestOptionsThatAWitnessCannotHonour(t *testing.T) {
	cfg := cluster.Config{Name: "w", Witness: true}
	_, err := shoal.New(shoal.WithMemoryOnly(),
		shoal.WithCluster(cluster.New(cfg)), shoal.WithListen("tcp://:1883"))
	require.ErrorContains(t, err, "WithListen: this node is a witness")
	cfg.Voters = 1
	_, err = shoal.New(shoal.WithMemoryOnly(), shoal.WithCluster(cluster.New(cfg)))
	require.ErrorContains(t, err, "no vote for a witness")
}

func TestWitnessIsHealthyAndGetsNoClients(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		client := mqtt.Connect(t, c, 0, "client", mqtt.Clean)
		for node := range 3 {
			s := clusterStatus(t, c, node)
			require.Empty(t, s.Problems)
			require.Equal(t, shoal.HealthOK, s.Health)
			w := s.Nodes[witness]
			require.Equal(t, shoal.NodeWitnessing, w.State)
			require.True(t, w.Witness && w.Voter && !s.Nodes[0].Witness)
			page, err := c.Node(node).Broker().ClientsPage(t.Context(), shoal.ClientQuery{},
				shoal.Paging{})
			require.NoError(t, err)
			require.Len(t, page.Items, 1)
			require.Empty(t, page.Unanswered)
		}

		// The last server has nobody to send its clients or the leadership to.
		c.Stop(1)
		awaitThat(t, "gossip has told the last server", func() bool {
			return !slices.Contains(c.Node(0).Status().Seen, c.Node(1).Name)
		})
		require.NoError(t, c.Node(0).Broker().Drain(t.Context(), shoal.DrainOptions{}))
		require.Empty(t, client.AwaitEnd().Properties.ServerReference)
		require.Equal(t, 0, c.Leader())

		c.Restart(1)
		c.Kill(witness)
		time.Sleep(10 * time.Second)
		s := clusterStatus(t, c, 1)
		require.Contains(t, s.Problems[len(s.Problems)-1], "is a witness that is missing")
		w := s.Nodes[witness]
		require.True(t, w.Witness)
		require.Equal(t, shoal.NodeMissing, w.State)
	}, withWitness())
}

func TestWitnessForgetsExpiredRetainedMessages(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		p := &packets.Publish{TopicName: "t", Payload: []byte("x"), QoS: 1, Retain: true}
		p.Properties.MessageExpiryInterval = packets.Some[uint32](2)
		require.False(t, mqtt.Connect(t, c, 0, "pub", mqtt.Clean).PublishWith(p).IsError())
		for _, want := range []int{1, 0} {
			awaitThat(t, "the witness has that many", func() bool {
				return c.Node(witness).Broker().Metrics().RetainedMessages == want
			})
		}
	}, withWitness())
}

func TestServerBecomesAWitnessAndAServerAgain(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	var witnesses []int
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		queueOn(t, c, 0, "s")
		c.Kill(0)
		witnesses = []int{0}
		c.Restart(0) // before the others have evicted it
		expectQueue(t, c, 1, "s")
		require.True(t, clusterStatus(t, c, 1).Nodes[0].Witness)

		queueOn(t, c, 1, "later")
		c.Kill(0)
		witnesses = nil
		c.Restart(0)
		c.Kill(1)
		expectQueue(t, c, 0, "later")
		require.False(t, clusterStatus(t, c, 0).Nodes[0].Witness)
	}, witnessesAre(&witnesses), clustertest.WithDisk())
}

// If the last server becomes a witness too, its sessions wait for a server.
func TestClusterOfWitnessesWaitsForAServer(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	witnesses := []int{0, 1, 2}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		s := clusterStatus(t, c, 0)
		require.Equal(t, shoal.HealthDown, s.Health)
		require.Contains(t, s.Problems[0], "only witnesses")

		server := c.Add()
		awaitLeaderIs(t, c, server)
		queueOn(t, c, server, "s")
		c.Stop(server)
		witnesses = append(witnesses, server)
		c.StartAgain(server)
		time.Sleep(10 * time.Second)
		require.Contains(t, c.Node(server).Status().Reason, "start a node that is not a witness")

		next := c.Add()
		expectQueue(t, c, next, "s")
		c.AwaitServing(server)
		awaitLeaderIs(t, c, next)
	}, witnessesAre(&witnesses), clustertest.WithDisk())
}

func TestWitnessIsReplacedAndYieldsItsVoteToAServer(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		votersAre := func(names ...string) {
			awaitThat(t, "the voters have changed", func() bool {
				return slices.Equal(c.Node(0).Status().Voters, names)
			})
		}
		c.Kill(witness)
		c.Add()
		votersAre("c01", "c02", "c04")
		c.Remove(witness)
		c.Add()
		votersAre("c01", "c02", "c05")
		require.Empty(t, clusterStatus(t, c, 0).Problems)
	}, witnessesAre(&[]int{witness, 3}))
}

func TestLastServerCannotLeaveItsSessionsToAWitness(t *testing.T) {
	bubble.Of(t, 2, func(t *testing.T, c *clustertest.Cluster) {
		c.Node(0).Cluster().LeaveOnClose()
		require.ErrorContains(t, c.Node(0).Broker().Shutdown(t.Context()), "start another node")
	}, witnessesAre(&[]int{1}))
}

// The witness creates the cluster with the servers, or for them.
func TestWitnessAsAFounder(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	for _, expect := range []int{0, 3} {
		bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
			awaitThat(t, "a server leads", func() bool { return c.Leader() > 0 })
			queueOn(t, c, 1, "s")
			c.Kill(1)
			expectQueue(t, c, 2, "s")
		}, clustertest.WithConfig(func(i int, c *cluster.Config) {
			c.Witness = i == 0
			c.ExpectNodes = expect
			c.Bootstrap = i == 0 && expect == 0
		}))
	}
}

// With three voting witnesses, the two servers would be no majority.
func TestOnlyOneWitnessVotes(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	bubble.Of(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		awaitThat(t, "one witness votes", func() bool {
			return slices.Equal(c.Node(0).Status().Voters, []string{"c01", "c02", "c03"})
		})
		time.Sleep(time.Second) // until that is committed
		queueOn(t, c, 0, "s")
		for node := witness; node < c.Nodes(); node++ {
			c.Kill(node)
		}
		time.Sleep(5 * time.Second)
		expectQueue(t, c, 1, "s")
	}, clustertest.WithConfig(func(i int, c *cluster.Config) {
		c.Witness = i >= witness
		c.Bootstrap = false
		c.ExpectNodes = 5
	}))
}

// Both servers still reach the witness.
func TestWitnessDecidesWhenTheServersLoseTheirLink(t *testing.T) {
	longtest.Only(t, "one more case with a witness")
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		queueOn(t, c, 1, "s")
		c.Cut(0, 1)
		c.Cut(1, 0)
		time.Sleep(3 * time.Second)
		for range 100 {
			require.True(t, c.Node(0).Status().Serving)
			require.False(t, c.Node(1).Status().Serving)
			time.Sleep(200 * time.Millisecond)
		}
		expectQueue(t, c, 0, "s")
		c.Heal()
		c.AwaitServing(1)
	}, withWitness())
}
