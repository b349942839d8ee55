package behaviour_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// fleet has clients that connect again when they are sent away.
type fleet struct {
	w  *operated
	mu sync.Mutex
	// next returns the node for a client that has left one with a Server Reference, or -1.
	next  func(left int, reference string) int
	times map[string][]time.Time // at which each was disconnected
}

// newFleet connects as many clients to each node as counts says.
func newFleet(w *operated, next func(int, string) int, counts ...int) *fleet {
	f := &fleet{w: w, next: next, times: make(map[string][]time.Time)}
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for node, n := range counts {
		for i := range n {
			id := fmt.Sprint("c", node, "-", i)
			c := w.connect(node, id)
			wg.Go(func() { f.keepConnected(ctx, c, node, id) })
		}
	}
	w.t.Cleanup(func() { stop(); wg.Wait() })
	time.Sleep(time.Second)
	return f
}

func (f *fleet) keepConnected(ctx context.Context, c *mqtttest.Client, node int, id string) {
	for ctx.Err() == nil {
		p, _ := c.Read(5 * time.Second)
		d, ok := p.(*packets.Disconnect)
		if !ok {
			time.Sleep(time.Millisecond) // the node may be gone
			continue
		}
		f.mu.Lock()
		f.times[id] = append(f.times[id], time.Now())
		node = f.next(node, d.Properties.ServerReference.Value)
		f.mu.Unlock()
		if node < 0 || d.ReasonCode != packets.UseAnotherServer {
			return
		}
		time.Sleep(time.Second)
		c = f.w.connect(node, id)
	}
}

// disconnected returns the number of clients that were disconnected, and checks that none was twice.
func (f *fleet) disconnected() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, times := range f.times {
		require.Len(f.w.t, times, 1, id)
	}
	return len(f.times)
}

// following returns a function that finds the node of a Server Reference.
func (w *operated) following() func(int, string) int {
	s, _ := w.status(0)
	references := project(s.Nodes, func(n shoal.NodeStatus) string { return n.ServerReference })
	return func(_ int, reference string) int { return slices.Index(references, reference) }
}

func (w *operated) rebalance(o shoal.RebalanceOptions) shoal.RebalanceStatus {
	w.t.Helper()
	s, err := w.node(0).Rebalance(w.t.Context(), o)
	require.NoError(w.t, err)
	return s
}

// rebalanced waits for the end of the rebalance, on another node than the one that leads it.
func (w *operated) rebalanced() (s shoal.RebalanceStatus) {
	w.t.Helper()
	for range 600 {
		var err error
		s, err = w.node(1).RebalanceStatus(w.t.Context())
		require.NoError(w.t, err)
		if !s.Running {
			return s
		}
		time.Sleep(time.Second)
	}
	require.FailNow(w.t, "the rebalance does not end", "%+v", s)
	return s
}

func connected(s shoal.RebalanceStatus) []int {
	return project(s.Nodes, func(n shoal.RebalanceNode) int { return n.Connected })
}

func inOneCluster(t *testing.T, fn func(t *testing.T, w *operated), opts ...clustertest.Option) {
	t.Helper()
	t.Parallel()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) { fn(t, &operated{t: t, cluster: c}) }, opts...)
}

func TestRebalanceSendsClientsToTheEmptyNode(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		f := newFleet(w, w.following(), 14, 16)
		plan := w.rebalance(shoal.RebalanceOptions{DryRun: true})
		require.Equal(t, []shoal.RebalanceNode{
			{Name: "c01", Before: 14, Connected: 14, Target: 10},
			{Name: "c02", Before: 16, Connected: 16, Target: 10},
			{Name: "c03", Target: 10},
		}, plan.Nodes)
		require.Equal(t, 10, plan.Remaining)
		time.Sleep(5 * time.Second)
		require.Zero(t, f.disconnected())
		require.Zero(t, w.rebalanced().StartedAt)

		require.True(t, w.rebalance(shoal.RebalanceOptions{Rate: 2}).Running)
		time.Sleep(2200 * time.Millisecond)
		require.Equal(t, 5, f.disconnected(), "the rate is that of the whole cluster")
		for i := range 2 {
			_, err := w.node(i).Rebalance(t.Context(), shoal.RebalanceOptions{})
			require.ErrorContains(t, err, "c01 is leading a rebalance")
		}
		s := w.rebalanced()
		require.Equal(t, []int{10, 10, 10}, connected(s), s.Summary)
		require.Equal(t, []any{true, 10, 10}, []any{s.Even, s.Disconnected, f.disconnected()})

		w.rebalance(shoal.RebalanceOptions{})
		require.Contains(t, w.rebalanced().Summary, "0 clients disconnected; the nodes are even")
	})
}

// A message that the subscriber has, and that is not acknowledged, would come twice.
func TestRebalanceAcknowledgesWhatWasTaken(t *testing.T) {
	inOneCluster(t, func(t *testing.T, w *operated) {
		w.absent(1, "sub", "t")
		var publishers []*mqtttest.Client
		for i := range 6 {
			publishers = append(publishers, w.connect(0, fmt.Sprint("pub", i)))
		}
		time.Sleep(time.Second)
		w.cluster.Network().SetDelay(w.cluster.Node(0).Host(), w.cluster.Node(1).Host(), 50*time.Millisecond)
		w.rebalance(shoal.RebalanceOptions{Rate: 2})
		for id := range uint16(100) {
			reading, err := packets.Append(nil, &packets.Publish{TopicName: "t", QoS: 1, PacketID: id + 1}, packets.V5)
			require.NoError(t, err)
			for _, c := range publishers {
				_ = c.TrySend(reading) // it may have been sent away
			}
			time.Sleep(20 * time.Millisecond)
		}
		acknowledged := 0
		for _, c := range publishers {
			for p, err := c.Read(time.Second); err == nil; p, err = c.Read(time.Second) {
				if _, isAck := p.(*packets.PubAck); isAck {
					acknowledged++
				}
			}
		}
		require.Less(t, acknowledged, 600, "nobody was sent away")
		sub, err := w.node(1).Client(t.Context(), "sub", shoal.ClientOptions{})
		require.NoError(t, err)
		require.Equal(t, acknowledged, sub.Queued)
	})
}

func TestRebalanceBehindALoadBalancer(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	turn := 0
	for name, c := range map[string]struct {
		next        func(int, string) int
		summary     string
		least, most int
	}{
		"in turn":    {func(int, string) int { turn++; return turn % 3 }, "the nodes are even", 40, 90},
		"by address": {func(left int, _ string) int { return left }, "come back to the nodes", 30, 30},
		"never":      {func(int, string) int { return -1 }, "have not come back", 30, 30},
	} {
		t.Run(name, func(t *testing.T) {
			inOneCluster(t, func(t *testing.T, w *operated) {
				f := newFleet(w, c.next, 44, 46)
				w.rebalance(shoal.RebalanceOptions{})
				s := w.rebalanced()
				require.Contains(t, s.Summary, c.summary, connected(s))
				require.Equal(t, s.Disconnected, f.disconnected())
				require.GreaterOrEqual(t, s.Disconnected, c.least)
				require.LessOrEqual(t, s.Disconnected, c.most)
			})
		})
	}
}

func TestRebalanceEndsEarly(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for name, end := range map[string]func(*operated){
		"it was stopped": func(w *operated) {
			s, err := w.node(2).StopRebalance(w.t.Context())
			require.NoError(w.t, err)
			require.False(w.t, s.Running)
		},
		"stopped serving": func(w *operated) {
			require.NoError(w.t, w.node(0).DrainNode(w.t.Context(), "c03", shoal.DrainOptions{}))
		},
		"no node remembers": func(w *operated) { w.fail(0) },
	} {
		t.Run(name, func(t *testing.T) {
			inOneCluster(t, func(t *testing.T, w *operated) {
				f := newFleet(w, func(int, string) int { return -1 }, 0, 30)
				w.rebalance(shoal.RebalanceOptions{Rate: 1})
				time.Sleep(2500 * time.Millisecond)
				end(w)
				time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
				require.Contains(t, w.rebalanced().Summary, name)
				require.Equal(t, 3, f.disconnected())
			})
		})
	}
}

func TestRebalanceChoosesItsClients(t *testing.T) {
	inOneCluster(t, func(t *testing.T, w *operated) {
		var stay []*mqtttest.Client
		for i := range 3 {
			conn, err := w.node(0).Dial(t.Context())
			require.NoError(t, err)
			local := mqtttest.New(t, conn, packets.V5)
			bridge := w.dial(0, "192.0.2.1", packets.V311)
			local.Connect(connectPacket(fmt.Sprint("local", i)))
			bridge.Connect(&packets.Connect{ClientID: fmt.Sprint("bridge", i), Bridge: true})
			stay = append(stay, local, bridge)
		}
		named, err := w.node(0).Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "n"})
		require.NoError(t, err)
		defer func() { require.NoError(t, named.Close()) }()
		time.Sleep(time.Second)
		require.Contains(t, w.rebalance(shoal.RebalanceOptions{DryRun: true}).Summary, "bridges or local")

		// It loses no message while it is offline, so it goes first.
		first, second := w.connect(0, "z"), w.connect(0, "a", clean)
		time.Sleep(time.Second)
		w.rebalance(shoal.RebalanceOptions{Rate: 1})
		first.ExpectDisconnect(packets.UseAnotherServer)
		require.True(t, second.Connected())
		require.Equal(t, 2, w.rebalanced().Disconnected)
		for _, c := range stay {
			require.True(t, c.Connected())
		}
	})
}

func TestRebalanceIsRefused(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		_, err := w.node(0).Rebalance(t.Context(), shoal.RebalanceOptions{Rate: -1})
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
		if w.cluster != nil {
			w.cluster.Pause(2)
			defer w.cluster.Resume(2)
		}
		_, err = w.node(0).Rebalance(t.Context(), shoal.RebalanceOptions{})
		if w.cluster == nil {
			require.ErrorIs(t, err, errors.ErrUnsupported)
		} else {
			require.ErrorAs(t, err, new(*shoal.UnansweredError))
		}
	})
}

func TestUndrain(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		require.NoError(t, w.node(0).UndrainNode(ctx, w.name(1)), "it is not drained")
		require.ErrorIs(t, w.node(0).UndrainNode(ctx, "c9"), shoal.ErrUnknownNode)
		for range 2 {
			c := w.connect(1, "c")
			c.Subscribe(1, "t")
			require.NoError(t, w.node(0).DrainNode(ctx, w.name(1), shoal.DrainOptions{}))
			c.Expect(packets.TypeDisconnect)
			w.publish(0, "t", "waits")
			require.NoError(t, w.node(2).UndrainNode(ctx, w.name(1)))
			require.NoError(t, w.ready(1))
			s, _ := w.status(0)
			require.Equal(t, shoal.HealthOK, s.Health)
			c = w.dial(1, "192.0.2.1", packets.V5)
			if w.cluster != nil {
				c.Close()
				c = mqtttest.New(t, w.cluster.Dial(t, 1), packets.V5)
			}
			c.Connect(connectPacket("c"))
			c.ExpectPublish("t", "waits")
			c.Disconnect()
		}
	})
}

func TestUndrainEndsADrainThatIsUnderWay(t *testing.T) {
	inOneCluster(t, func(t *testing.T, w *operated) {
		node := (w.cluster.Leader() + 1) % 3
		counts := make([]int, 3)
		counts[node] = 10
		f := newFleet(w, func(int, string) int { return -1 }, counts...)
		drained := make(chan error, 1)
		go func() { drained <- w.node(node).Drain(t.Context(), shoal.DrainOptions{Rate: 1}) }()
		time.Sleep(2500 * time.Millisecond)
		require.NoError(t, w.node(0).UndrainNode(t.Context(), w.name(node)))
		require.ErrorContains(t, <-drained, "undone")
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.Equal(t, 3, f.disconnected())
	})
}
