package behaviour_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

var sticky = strategy(shoal.SharedSticky)

func stickyNodes() clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option { return sticky() })
}

func TestActiveMemberStaysWhileOthersComeAndGo(t *testing.T) {
	everywhere(t, sticky, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 2}
		active := g.join(1, "m")
		for node, id := range []string{"a", "b", "z"} {
			g.join(node, id)
			g.expectActive(active)
		}
		active.Send(&packets.Subscribe{
			PacketID: 9, Subscriptions: []packets.Subscription{{TopicFilter: jobsGroup, QoS: 2}},
		})
		for _, m := range g.members[1:] {
			m.Close()
			g.expectActive(active)
			g.join(0, m.id)
			g.expectActive(active)
		}
		for g.qos = range 2 {
			g.expectActive(active)
		}
	})
}

// revocable refuses the subscriptions of the client "first" while it is set.
type revocable struct{ atomic.Bool }

func (*revocable) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "user"}, nil
}

func (r *revocable) Authorize(_ context.Context, q *shoal.AccessRequest) error {
	if r.Load() && q.ClientID == "first" {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func TestFormerActiveMemberReturnsAsAStandby(t *testing.T) {
	var denied *revocable
	options := func() []shoal.Option {
		denied = new(revocable)
		return []shoal.Option{
			shoal.WithAuthenticator(denied), shoal.WithSharedStrategy(shoal.SharedSticky),
		}
	}
	everywhere(t, options, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		active, standby := g.join(0, "first"), g.join(1, "second")
		deny := func(is bool) {
			denied.Store(is)
			w.node(2).InvalidateAuthorization()
			time.Sleep(2 * time.Second)
		}
		deny(true)
		g.expectActive(standby)
		deny(false)
		g.expectActive(standby)
		active, standby = standby, active

		active.Send(&packets.Unsubscribe{PacketID: 9, TopicFilters: []string{jobsGroup}})
		time.Sleep(100 * time.Millisecond)
		g.expectActive(standby)
		active.Send(&packets.Subscribe{
			PacketID: 10, Subscriptions: []packets.Subscription{{TopicFilter: jobsGroup, QoS: 1}},
		})
		time.Sleep(100 * time.Millisecond)
		g.expectActive(standby)
		active, standby = standby, active

		for _, step := range []struct {
			leaves bool // otherwise its new connection takes the session over
			node   int
			opts   []option
		}{
			{true, 0, nil},
			{false, 1, nil},
			{false, 2, nil},
			{true, 0, []option{clean}},
			{false, 2, []option{clean}},
			{true, 1, []option{clean}},
		} {
			if step.leaves {
				active.Close()
				time.Sleep(100 * time.Millisecond)
				g.expectActive(standby)
			}
			returned := g.join(step.node, active.id, step.opts...)
			g.expectActive(standby)
			active, standby = standby, returned
		}
	})
}

// While all nodes publish, the active member reconnects at once, again and again. Its new
// connection must get no new message, even from a node that has not yet learnt of the change.
func TestChangeOfTheActiveMemberUnderLoad(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		bubble.DelayAll(w.cluster, 3*time.Millisecond)
		g := &groupScene{operated: w, qos: 2}
		active, standby := g.join(0, "a"), g.join(1, "b")
		var next atomic.Int64
		var stop atomic.Bool
		var publishers sync.WaitGroup
		for node := range 6 {
			publishers.Go(func() {
				for !stop.Load() {
					m := shoal.Message{TopicName: "jobs", QoS: 2}
					m.Payload = fmt.Append(nil, next.Add(1))
					if err := w.node(node%3).Publish(t.Context(), m); err != nil {
						t.Error(err)
					}
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
		got := make(map[string]map[int]bool) // a client gets a message again after a reconnect
		collect := func(m *groupMember) []int {
			list := m.take()
			if got[m.id] == nil {
				got[m.id] = make(map[int]bool)
			}
			for _, n := range list {
				got[m.id][n] = true
			}
			return list
		}
		for _, node := range []int{0, 1, 2, 0} {
			time.Sleep(200 * time.Millisecond)
			returned := g.join(node, active.id)
			last := int(next.Load())
			time.Sleep(300 * time.Millisecond)
			for _, n := range collect(returned) {
				if n > last {
					t.Errorf("%s has got the new message %d on node %d", returned.id, n, node)
				}
			}
			active, standby = standby, returned
		}
		stop.Store(true)
		publishers.Wait()
		time.Sleep(time.Second)
		for _, m := range g.members {
			collect(m)
		}
		for n := 1; n <= int(next.Load()); n++ {
			require.NotEqual(t, got["a"][n], got["b"][n], "message %d", n)
		}
	}, stickyNodes())
}

func TestStandbyTakesOverFromAFailedNode(t *testing.T) {
	type fault struct{ begin, end func(w *operated) }
	startAgain := func(w *operated) { w.cluster.StartAgain(0) }
	faults := map[string]fault{
		"killed":  {func(w *operated) { w.cluster.Kill(0) }, startAgain},
		"stopped": {func(w *operated) { w.cluster.Stop(0) }, startAgain},
		"cut off": {
			func(w *operated) { w.cluster.Partition([]int{0}, []int{1, 2}) },
			func(w *operated) { w.cluster.Heal() },
		},
		"restarted at once": {
			func(w *operated) {
				w.cluster.Kill(0)
				w.cluster.StartAgain(0)
			},
			func(*operated) {},
		},
		"drained": {
			func(w *operated) {
				require.NoError(w.t, w.node(0).Drain(w.t.Context(), shoal.DrainOptions{}))
			},
			func(w *operated) {
				require.NoError(w.t, w.node(1).UndrainNode(w.t.Context(), w.name(0)))
			},
		},
	}
	for name, f := range longtest.SomeOf(t, 2, faults) {
		t.Run(name, func(t *testing.T) {
			inClusters(t, func(t *testing.T, w *operated) {
				g := &groupScene{operated: w, qos: 1}
				active, standby := g.join(0, "active"), g.join(2, "standby")
				active.hangs.Store(true)
				backlog := g.send(30)
				f.begin(w)
				time.Sleep(5 * time.Second)
				require.ElementsMatch(t, backlog, standby.take())
				active.take()
				g.join(1, "later")
				g.expectActive(standby, 1, 2)
				f.end(w)
				w.cluster.AwaitServing(0)
				g.join(0, "active")
				g.expectActive(standby)
			}, stickyNodes())
		})
	}
}

// A subscription of the application outlasts the eviction of its node, unlike a
// connection.
func TestProgramOnAnEvictedNodeReturnsAsAStandby(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		sub, err := w.node(0).Subscribe(t.Context(), []string{jobsGroup}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		defer sub.Close()
		standby := g.join(1, "standby")
		for range g.send(3) {
			_, err := sub.Next(t.Context())
			require.NoError(t, err)
		}
		w.cluster.Partition([]int{0}, []int{1, 2})
		time.Sleep(5 * time.Second)
		g.expectActive(standby, 1, 2)
		w.cluster.Heal()
		time.Sleep(5 * time.Second)
		g.expectActive(standby)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(joinsAnyGroup{}), shoal.WithSharedStrategy(shoal.SharedSticky)}
	}))
}

// joinsAnyGroup admits everybody, also to the groups of the application.
type joinsAnyGroup struct{}

func (joinsAnyGroup) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return new(shoal.Principal), nil
}

func (joinsAnyGroup) Authorize(ctx context.Context, _ *shoal.AccessRequest) error {
	shoal.AdmitToGroup(ctx)
	return nil
}

func TestNodesAgreeOnTheActiveMemberAfterASnapshot(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inClusters(t, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		active := g.join(2, "active")
		g.join(1, "standby")
		for i := range 100 {
			w.absent(0, fmt.Sprint("device", i))
		}
		time.Sleep(5 * time.Second)
		w.cluster.Stop(0)
		w.cluster.Restart(0)
		added := w.cluster.Add()
		w.cluster.AwaitServing(added)
		g.join(0, "a")
		g.join(added, "b")
		g.expectActive(active, 0, 1, 2, added)
	}, stickyNodes(), clustertest.WithDisk(),
		clustertest.WithConfig(func(_ int, c *cluster.Config) {
			c.SnapshotEntries, c.SnapshotBytes = 20, 1<<10
		}))
}

// The member that returns first is active, and gets what the group has collected.
func TestActiveMemberAfterAllNodesHaveRestarted(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		g.join(0, "a").hangs.Store(true)
		g.join(1, "b")
		backlog := g.send(30)
		for i := range 3 {
			w.cluster.Kill(i)
		}
		g.members = nil
		for i := range 3 {
			w.cluster.StartAgain(i)
		}
		for i := range 3 {
			w.cluster.AwaitServing(i)
		}
		backlog = append(backlog, g.send(6)...)
		first := g.join(2, "b")
		time.Sleep(2 * time.Second)
		require.ElementsMatch(t, backlog, first.take())
		g.join(0, "a")
		g.expectActive(first)
	}, stickyNodes(), clustertest.WithDisk())
}

// A full queue slows the publishers down, as long as its member works.
func TestSlowMemberKeepsItsMessages(t *testing.T) {
	for _, s := range []shoal.SharedStrategy{shoal.SharedSticky, shoal.SharedByClient} {
		t.Run(s.String(), func(t *testing.T) {
			options := strategy(s, shoal.WithLimits(shoal.Limits{QueuedMessages: 10}))
			everywhere(t, options, func(t *testing.T, w *operated) {
				g := &groupScene{operated: w, qos: 1}
				for i, node := range []int{1, 1, 2} {
					g.join(node, fmt.Sprint(i)).delay.Store(int64(10 * time.Millisecond))
				}
				chosen := g.receiver()
				sent := append(g.send(60, 0), g.send(60, 1)...)
				time.Sleep(time.Second)
				require.Equal(t, sent, chosen.take())
			})
		})
	}
}

// What a full queue does not take goes to a standby, instead of being dropped.
func TestStandbyGetsWhatDoesNotFit(t *testing.T) {
	options := strategy(shoal.SharedSticky, shoal.WithLimits(shoal.Limits{QueuedMessages: 10}))
	everywhere(t, options, func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		active, standby := g.join(1, "active"), g.join(2, "standby")
		g.join(0, "later")
		active.hangs.Store(true)
		sent := g.send(60)
		active.Close()
		time.Sleep(time.Second)
		require.ElementsMatch(t, sent, standby.take())
	})
}

// Each node publishes its own values below $SYS, to its own subscribers.
func TestStandbyGetsNothingFromSys(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		active, standby := w.connect(1, "active"), w.connect(0, "standby")
		active.Subscribe(0, "$share/g/$SYS/broker/uptime")
		standby.Subscribe(0, "$share/g/$SYS/broker/uptime")
		standby.ExpectNothing(11 * time.Second)
		active.Receive()
	}, stickyNodes())
}

// A publisher keeps its member on whichever node it publishes, and all members have publishers.
func TestByClientChoosesTheSameMemberOnAllNodes(t *testing.T) {
	everywhere(t, strategy(shoal.SharedByClient), func(t *testing.T, w *operated) {
		g := &groupScene{operated: w, qos: 1}
		for i, node := range []int{2, 2, 1, 1} {
			g.join(node, fmt.Sprint(i))
		}
		w.absent(1, "absent", jobsGroup)
		time.Sleep(time.Second)
		const publishers = 16
		for node := range 3 {
			for i := range publishers {
				pub := w.connect(node, fmt.Sprint("publisher", i), clean)
				require.Equal(t, packets.Success, pub.Publish(1, "jobs", fmt.Sprint(i)))
				pub.Disconnect()
			}
		}
		time.Sleep(time.Second)
		total := 0
		for _, m := range g.members {
			got := m.take()
			require.NotEmpty(t, got, m.id)
			own := got[:len(got)/3]
			require.Equal(t, slices.Repeat(own, 3), got, m.id)
			total += len(got)
		}
		require.Equal(t, 3*publishers, total)
	})
}
