package node

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a message had been relayed to member m on this node. m disconnects, and this node
// redelivers the message to a member on x. x fails before it has accepted the message. The message
// must stay in the group. The control is the same without the relay.
func TestRedeliveredAfterItWasRelayedHere(t *testing.T) {
	for name, relayed := range map[string]bool{"control": false, "relayed here before": true} {
		for _, qos := range []packets.QoS{1, 2} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newTestNode(t, "x", "y")
					n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
					m := n.subscriber("m", testGroup)
					msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: qos}
					if relayed {
						b, err := n.machine().Serve(t.Context(), "y",
							relayRequest(0, &relay{group: testGroup, msg: msg, attempt: 1}))
						require.NoError(t, err)
						require.Equal(t, membership.NewAnswer(relayTaken), b)
					} else {
						m.Queue().Push(core.Entry{Msg: msg, QoS: 1, Share: testGroup})
					}
					require.Equal(t, 1, m.Queue().Len())

					n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
					redeliverGroups(m)
					n.Forwarder.Peer("x").Flush()
					synctest.Wait()
					sent := n.takeBatches()
					require.Len(t, sent, 1)

					n.machine().NodeDown(9, membership.Node{Name: "x"}, "self")
					sent[0].fail()
					synctest.Sleep(time.Second)
					require.Equal(t, 1, m.Queue().Len()+len(n.takeBatches()), "the message is gone")
					n.cancelAndWait()
				})
			})
		}
	}
}

// Guarantee 7: this node relays a message for a group to x, which has the only member. x fails, and
// this node takes over the member's session. It must not drop the message because it has not
// created the session yet.
func TestRelayedDuringAFailover(t *testing.T) {
	for name, slow := range map[string]time.Duration{
		"control": 0, "sessions take a moment": time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y")
				n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
				n.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3}
				stored := n.State().StoreForTest("m")
				stored.Expiry = 60
				stored.Subscriptions = fsm.SubscriptionsOf(map[string][]byte{testGroup: engine.AppendSubscription(nil,
					engine.SubscriptionFixture{Filter: testGroup, QoS: 1}.Build())})
				n.useCluster(callRecorder{commandRecorder{n.stub(), new([][]byte)}, func(string) ([]byte, error) {
					time.Sleep(100 * time.Millisecond)
					return nil, errors.New("x fails")
				}, new([]string)})
				go n.logStore.Run(n.Context())
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 1},
					ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p",
				}.Build()
				acknowledged := false
				n.machine().Receive("y",
					batchOf(r, testGroup),
					func(err error) { acknowledged = err == nil })
				synctest.Wait()
				n.State().Leave(9, "y") // so that this node is the successor
				n.machine().NodeDown(9, membership.Node{Name: "x"}, "self")
				require.True(t, n.State().IsOwner("self", "m"))
				go func() { // as clusterNode.Start does; "slow" is the time for earlier failovers
					time.Sleep(slow)
					n.failovers.run()
				}()
				synctest.Sleep(2 * relayTimeout)
				m := n.b.Sessions().Wake("m")
				require.NotNil(t, m)
				require.True(t, acknowledged)
				require.Equal(t, 1, m.Queue().Len(),
					"the publisher has its acknowledgement, and the group never gets the message")
				stopExpiry(m)
				n.cancelAndWait()
			})
		})
	}
}

// Guarantee 7: this node relays a QoS 2 message to x. A member there gets it, all nodes know that,
// and x fails before it has answered. No other member may get the message.
func TestRelayedToAFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
		o := &core.Origin{PacketID: 7, At: 3}
		msg := &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
			Origin: o,
		}
		var asked []string
		n.useCluster(callRecorder{n.Replicator(), func(node string) ([]byte, error) {
			if node != "x" {
				return membership.NewAnswer(relayTaken), nil
			}
			// what the log says: x's member has the entry, and then x fails
			n.State().Delivered.Agree("p", o, dedup.Recipient{Kind: dedup.Group, Name: testGroup})
			n.State().SetRoute("z", testGroup, fsm.Members{All: 1, Online: 1})
			n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
			return nil, errors.New("x fails")
		}, &asked})
		p := &relay{msg: msg, group: testGroup, origin: o, until: time.Now().Add(relayTimeout)}
		require.Equal(t, packets.Success, n.relayOne(p))
		require.Equal(t, []string{"x"}, asked, "a member of x has the message already")
		n.cancelAndWait()
	})
}

// Guarantee 7: y relays a QoS 2 message to m1 or m2 on this node, whose store fails for some
// seconds. y fails meanwhile, and x, which had sent the message to y, sends it here. Only one
// member gets it.
func TestRelayedButNotYetStored(t *testing.T) {
	for name, held := range map[string]bool{"control": false, "the store fails": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y")
				var members []*engine.Session
				for _, id := range []string{"m1", "m2"} {
					m := n.subscriber(id, testGroup)
					setQoS(m, testGroup, 2)
					markPersistent(m)
					members = append(members, m)
				}
				log := useStore(n.clusterNode, new(acceptingStore))
				o := &core.Origin{PacketID: 7, At: 3}
				msg := &core.Message{
					ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
					Origin: o,
				}
				msg.SetDurability(byte(ack.DurabilityQuorum))
				go func() {
					_, _ = n.machine().Serve(t.Context(), "y",
						relayRequest(0, &relay{group: testGroup, msg: msg, attempt: 1}))
				}()
				synctest.Wait()
				if !held {
					commit(t.Context(), log)
					synctest.Wait()
				}
				n.State().Leave(9, "y") // y fails

				from := newTestNode(t, "self") // x sends the message to another member
				from.State().SetRoute("self2", testGroup, fsm.Members{All: 2, Online: 2})
				e := core.Entry{Msg: msg, QoS: 2, Share: testGroup, PossiblyDelivered: true}
				batch := from.b.NewBatch()
				from.b.RedeliverOne(batch, &e, o, false, func(bool, packets.ReasonCode) {})
				batch.Release()
				batches := from.takeBatches()
				require.Len(t, batches, 1)
				n.machine().Receive("x", batches[0].buf, func(error) {})
				synctest.Wait()
				commit(t.Context(), log)
				synctest.Wait()
				for _, m := range members {
					m.Queue().Entries(func(e *core.Entry) {
						require.True(t, e.NeedsLock(), "a copy is sent without a lock")
					})
				}
				require.Positive(t, members[0].Queue().Len()+members[1].Queue().Len())
				n.cancel()
				from.cancel()
				n.wait()
			})
		})
	}
}

// Guarantee 7: this node relays a QoS 2 message to x. A member there gets it, all nodes know that,
// and x is killed before it has answered, and is back at once. This node must not ask it again,
// since the new process would give the message to another member.
func TestRelayedToARestartedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.State().SetRoute("x", testGroup, fsm.Members{All: 2, Online: 2})
		o := &core.Origin{PacketID: 7, At: 3}
		msg := &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p", Origin: o,
		}
		var asked []string
		n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
			if len(asked) > 1 {
				return membership.NewAnswer(relayTaken), nil
			}
			n.State().Delivered.Agree("p", o, dedup.GroupOf(testGroup))
			n.machine().NodeUp(9, membership.Node{Name: "x"})
			return nil, errors.New("x was killed")
		}, &asked})
		p := &relay{msg: msg, group: testGroup, origin: o, until: time.Now().Add(relayTimeout)}
		require.Equal(t, packets.Success, n.relayOne(p))
		require.Equal(t, []string{"x"}, asked)
		n.cancelAndWait()
	})
}

// Guarantee 7: this node relays a message to x, which fails before it has answered. A member there
// may have had the message, so at QoS 0 no other member gets it (section 4.3.1).
func TestQoS0IsNotRelayedAgainAfterAFailure(t *testing.T) {
	for qos, want := range [][]string{{"x"}, {"x", "z"}} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "x", "y", "z")
			defer n.cancelAndWait()
			n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
			var asked []string
			n.useCluster(callRecorder{n.Replicator(), func(node string) ([]byte, error) {
				if node != "x" {
					return membership.NewAnswer(relayTaken), nil
				}
				n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
				n.State().SetRoute("z", testGroup, fsm.Members{All: 1, Online: 1})
				return nil, errors.New("x fails")
			}, &asked})
			msg := &core.Message{TopicName: "t", QoS: packets.QoS(qos)}
			p := &relay{msg: msg, group: testGroup, until: time.Now().Add(relayTimeout)}
			require.Equal(t, packets.Success, n.relayOne(p))
			require.Equal(t, want, asked, "QoS %d", qos)
		})
	}
}

// Guarantee 7: the answer of a node that lives is lost. It may not know that it has had the
// request, for example because its lease ended meanwhile, so a request for QoS 0 is not repeated.
func TestRequestForQoS0IsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancelAndWait()
		n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
		var asked []string
		n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) { return nil, errors.New("reset") }, &asked})
		n.relayOne(&relay{
			msg: &core.Message{TopicName: "t"}, group: testGroup, until: time.Now().Add(relayTimeout),
		})
		require.Len(t, asked, 1)
		require.Equal(t, uint64(1), n.b.Metrics().Dropped[metrics.DropSessionEnded])
	})
}

// relayAcceptor is a cluster whose other nodes give each message that is relayed to a member of its
// group.
type relayAcceptor struct {
	stubCluster
	nodes chan string
}

func (a relayAcceptor) Call(_ context.Context, node string, _ []byte) ([]byte, error) {
	a.nodes <- node
	return membership.NewAnswer(relayTaken), nil
}

// Guarantee 7: another node has chosen this one for a shared group. The last member here leaves
// just after this node has counted it. The message must go to the member on another node.
func TestMessageIsRelayedIfTheLastMemberLeavesMeanwhile(t *testing.T) {
	n := newTestNode(t, "x", "y")
	defer n.cancel()
	others := relayAcceptor{n.stub(), make(chan string, 1)}
	n.useCluster(others)
	n.State().SetRoute("y", testGroup, fsm.Members{All: 1, Queuing: 1})
	m := n.subscriber("m", testGroup)
	batch := batchOf(engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p"}.Build(), testGroup)

	g := n.b.Groups().Get(testGroup)
	accepted := make(chan error, 1)
	g.Internals().Mu.Lock()
	go n.machine().Receive("x", batch, func(err error) { accepted <- err })
	awaitCallOf(t, "(*Group).Count")
	*m.Internals().Subs.Get(testGroup).Internals().Ended = true
	n.b.Groups().Internals().Mu.Lock()
	delete(n.b.Groups().Internals().ByName, testGroup)
	n.b.Groups().Internals().Mu.Unlock()
	n.b.Internals().Index.Remove(g.Internals().Filter, g)
	g.Internals().Mu.Unlock()

	require.NoError(t, <-accepted)
	require.Len(t, others.nodes, 1)
}

// Guarantee 7: a node looks for a member of a group among its own sessions, and among the routes of
// the other nodes. If a session moved between the two, the node would find none and drop the
// message. A move waits for the in-flight tracker, so the search must be registered there.
func TestNoMemberMovesDuringTheSearchForOne(t *testing.T) {
	msg := &core.Message{TopicName: "t", QoS: 1}
	for what, search := range map[string]func(n *testNode){
		"relayed": func(n *testNode) { n.tryAllNodes(&relay{msg: msg, group: testGroup}) },
		"held": func(n *testNode) {
			a := ack.NewPending(nil)
			a.Add()
			n.deliverHeld(heldMessage{msg: msg, group: testGroup, wait: a})
		},
	} {
		t.Run(what, func(t *testing.T) {
			n := newTestNode(t)
			defer n.cancel()
			var searching sync.WaitGroup
			defer searching.Wait()
			n.b.Groups().Internals().Mu.Lock()
			defer n.b.Groups().Internals().Mu.Unlock()
			searching.Go(func() { search(n) })
			awaitCallOf(t, "(*Groups).Get")
			require.Equal(t, int64(1), n.Routing().Active())
		})
	}
}

// Guarantee 5: a member with QoS 0 gets no repetition of a will. The will then counts as delivered
// to the group. Otherwise the nodes would relay the will to each other until they refused it, and
// it would be published again forever.
func TestRepeatedWillIsNotRelayedAmongMembersWithQoS0(t *testing.T) {
	for _, connected := range []bool{true, false} {
		n := newTestNode(t)
		m := n.newSession("m")
		sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: testGroup}, nil)
		require.NoError(t, err)
		*sub.Internals().S = m
		_, err = m.Internals().Subscribe(sub)
		require.NoError(t, err)
		m.Internals().Online.Store(connected)
		batch := n.b.NewBatch()
		beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "p")
		setOrigin(batch, &core.Origin{Will: 3, Again: 1})
		require.Equal(t, connected, n.b.Internals().DeliverMember(batch, sub, n.b.Groups().Get(testGroup)))
		batch.Release()
		n.cancel()
	}
}
