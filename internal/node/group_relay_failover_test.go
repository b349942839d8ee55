package node

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/metrics"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a message had been passed on to member m on this node. m disconnects, and this node
// hands the message on to a member on x. x is lost before it has accepted the message. The message
// must stay in the group. The control is the same without the passing.
func TestHandedOnAfterItWasPassedHere(t *testing.T) {
	const group = "$share/g/t"
	for name, passedOn := range map[string]bool{"control": false, "passed on here before": true} {
		for _, qos := range []packets.QoS{1, 2} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newTestNode(t, "x", "y")
					n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
					m := n.subscriber("m", group)
					msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: qos}
					if passedOn {
						b, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "y",
							relayRequest(0, &relay{group: group, msg: msg, attempt: 1}))
						require.NoError(t, err)
						require.Equal(t, membership.NewAnswer(relayTaken), b)
					} else {
						m.Queue().Push(core.Entry{Msg: msg, QoS: 1, Share: group})
					}
					require.Equal(t, 1, m.Queue().Len())

					n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
					m.Internals().RedeliverGroups()
					n.Forwarder.Peer("x").Flush()
					synctest.Wait()
					sent := n.takeBatches()
					require.Len(t, sent, 1)

					(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "self")
					sent[0].fail()
					time.Sleep(time.Second)
					synctest.Wait()
					require.Equal(t, 1, m.Queue().Len()+len(n.takeBatches()), "the message is gone")
					(*n.Member.Internals().Cancel)()
					n.Member.Internals().Wg.Wait()
				})
			})
		}
	}
}

// Guarantee 7: this node passes a message for a group on to x, which has the only member. x is
// lost, and this node inherits the member's session. It must not drop the message because it has
// not created the session yet.
func TestPassedOnDuringAnAdoption(t *testing.T) {
	const group = "$share/g/t"
	for name, slow := range map[string]time.Duration{
		"control": 0, "sessions take a moment": time.Second,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y")
				n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
				n.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3}
				kept := n.State().StoreForTest("m")
				kept.Expiry = 60
				kept.Subscriptions = map[string][]byte{group: engine.AppendSubscription(nil,
					engine.SubscriptionFixture{Filter: group, QoS: 1, Shared: true}.Build())}
				*n.Member.Internals().Replicator = callRecorder{commandRecorder{n.Replicator().(stubCluster), new([][]byte)}, func(string) ([]byte, error) {
					time.Sleep(100 * time.Millisecond)
					return nil, errors.New("x is lost")
				}, new([]string)}
				go n.logStore.Run(n.Context())
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 1},
					ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p",
				}.Build()
				acknowledged := false
				(*stateMachine)(n.clusterNode).Receive("y",
					engine.AppendForward(forward.NewBatchBuffer(), r, []string{group}),
					func(err error) { acknowledged = err == nil })
				synctest.Wait()
				n.State().Leave(9, "y") // so that this node is the heir
				(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "self")
				require.True(t, n.State().IsOwner("self", "m"))
				go func() { // as clusterNode.Start does; "slow" is the time for earlier adoptions
					time.Sleep(slow)
					n.failovers.run()
				}()
				time.Sleep(2 * relayTimeout)
				synctest.Wait()
				m := n.b.Sessions().Get("m")
				require.NotNil(t, m)
				require.True(t, acknowledged)
				require.Equal(t, 1, m.Queue().Len(),
					"the publisher has its acknowledgement, and the group never gets the message")
				m.Internals().StopExpiry()
				(*n.Member.Internals().Cancel)()
				n.Member.Internals().Wg.Wait()
			})
		})
	}
}

// Guarantee 7: this node passes a QoS 2 message on to x. A member there gets it, all nodes know
// that, and x is lost before it has answered. No other member may get the message.
func TestPassedOnToALostNode(t *testing.T) {
	const group = "$share/g/t"
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
		o := &core.Origin{PacketID: 7, At: 3}
		msg := &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
			Origin: o,
		}
		var asked []string
		*n.Member.Internals().Replicator = callRecorder{n.Replicator(), func(node string) ([]byte, error) {
			if node != "x" {
				return membership.NewAnswer(relayTaken), nil
			}
			// what the log says: x's member has the entry, and then x is lost
			n.State().Delivered.Agree("p", o, dedup.Recipient{Kind: dedup.Group, Name: group})
			n.State().SetRoute("z", group, fsm.Members{All: 1, Online: 1})
			(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
			return nil, errors.New("x is lost")
		}, &asked}
		p := &relay{msg: msg, group: group, origin: o, until: time.Now().Add(relayTimeout)}
		require.Equal(t, packets.Success, n.relayOne(p))
		require.Equal(t, []string{"x"}, asked, "a member of x has the message already")
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 7: y passes a QoS 2 message on to m1 or m2 on this node, whose store fails for some
// seconds. y is lost meanwhile, and x, which had sent the message to y, sends it here. Only one
// member gets it.
func TestPassedOnButNotYetStored(t *testing.T) {
	const group = "$share/g/t"
	for name, held := range map[string]bool{"control": false, "the store fails": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y")
				var members []*engine.Session
				for _, id := range []string{"m1", "m2"} {
					m := n.subscriber(id, group)
					*m.Internals().Subs[group].Internals().QoS = 2
					*m.Internals().Expiry, *m.Internals().Durable = 60, true
					members = append(members, m)
				}
				log := kv.NewFencedWriter(new(acceptingStore), n.b.Internals().Log, nil, nil)
				*log.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
				useSharedWriter(n.clusterNode, log)
				o := &core.Origin{PacketID: 7, At: 3}
				msg := &core.Message{
					ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
					Origin:     o,
					Durability: byte(ack.DurabilityQuorum),
				}
				go func() {
					_, _ = (*stateMachine)(n.clusterNode).Serve(t.Context(), "y",
						relayRequest(0, &relay{group: group, msg: msg, attempt: 1}))
				}()
				synctest.Wait()
				if !held {
					log.Writer.Internals().Commit(t.Context())
					synctest.Wait()
				}
				n.State().Leave(9, "y") // y is lost

				from := newTestNode(t, "self") // x sends the message to another member
				from.State().SetRoute("self2", group, fsm.Members{All: 2, Online: 2})
				e := core.Entry{Msg: msg, QoS: 2, Share: group, PossiblyDelivered: true}
				sc := from.b.NewBatch()
				from.b.RedeliverOne(sc, &e, o, func(bool, packets.ReasonCode) {})
				sc.Release()
				batches := from.takeBatches()
				require.Len(t, batches, 1)
				(*stateMachine)(n.clusterNode).Receive("x", batches[0].buf, func(error) {})
				synctest.Wait()
				log.Writer.Internals().Commit(t.Context())
				synctest.Wait()
				for _, m := range members {
					m.Queue().Entries(func(e *core.Entry) {
						require.True(t, e.NeedsLock(), "a copy is sent without an award")
					})
				}
				require.Positive(t, members[0].Queue().Len()+members[1].Queue().Len())
				(*n.Member.Internals().Cancel)()
				(*from.Member.Internals().Cancel)()
				n.Member.Internals().Wg.Wait()
			})
		})
	}
}

// Guarantee 7: this node passes a QoS 2 message on to x. A member there gets it, all nodes know
// that, and x is killed before it has answered, and is back at once. This node must not ask it
// again, since the new process would give the message to another member.
func TestPassedOnToARestartedNode(t *testing.T) {
	const group = "$share/g/t"
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.State().SetRoute("x", group, fsm.Members{All: 2, Online: 2})
		o := &core.Origin{PacketID: 7, At: 3}
		msg := &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p", Origin: o,
		}
		var asked []string
		*n.Member.Internals().Replicator = callRecorder{n.Replicator(), func(string) ([]byte, error) {
			if len(asked) > 1 {
				return membership.NewAnswer(relayTaken), nil
			}
			n.State().Delivered.Agree("p", o, dedup.GroupOf(group))
			(*stateMachine)(n.clusterNode).NodeUp(9, membership.Node{Name: "x"})
			return nil, errors.New("x was killed")
		}, &asked}
		p := &relay{msg: msg, group: group, origin: o, until: time.Now().Add(relayTimeout)}
		require.Equal(t, packets.Success, n.relayOne(p))
		require.Equal(t, []string{"x"}, asked)
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 7: this node passes a message on to x, which is lost before it has answered. A member
// there may have had the message, so at QoS 0 no other member gets it (section 4.3.1).
func TestQoS0IsNotPassedOnAgainAfterALoss(t *testing.T) {
	const group = "$share/g/t"
	for qos, want := range [][]string{{"x"}, {"x", "z"}} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "x", "y", "z")
			defer n.Member.Internals().Wg.Wait()
			defer (*n.Member.Internals().Cancel)()
			n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
			var asked []string
			*n.Member.Internals().Replicator = callRecorder{n.Replicator(), func(node string) ([]byte, error) {
				if node != "x" {
					return membership.NewAnswer(relayTaken), nil
				}
				(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
				n.State().SetRoute("z", group, fsm.Members{All: 1, Online: 1})
				return nil, errors.New("x is lost")
			}, &asked}
			msg := &core.Message{TopicName: "t", QoS: packets.QoS(qos)}
			p := &relay{msg: msg, group: group, until: time.Now().Add(relayTimeout)}
			require.Equal(t, packets.Success, n.relayOne(p))
			require.Equal(t, want, asked, "QoS %d", qos)
		})
	}
}

// Guarantee 7: the answer of a node that lives is lost. It may not know that it has had the
// request, for example because its lease ended meanwhile, so a request for QoS 0 is not repeated.
func TestRequestForQoS0IsNotRepeated(t *testing.T) {
	const group = "$share/g/t"
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
		var asked []string
		*n.Member.Internals().Replicator = callRecorder{n.Replicator(), func(string) ([]byte, error) { return nil, errors.New("reset") }, &asked}
		n.relayOne(&relay{
			msg: &core.Message{TopicName: "t"}, group: group, until: time.Now().Add(relayTimeout),
		})
		require.Len(t, asked, 1)
		require.Equal(t, uint64(1), n.b.Metrics().Dropped[metrics.DropSessionEnded])
	})
}

// relayAcceptor is a cluster whose other nodes give each message that is passed on to a member of its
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
func TestMessageIsPassedOnIfTheLastMemberLeavesMeanwhile(t *testing.T) {
	const name = "$share/g/t"
	n := newTestNode(t, "x", "y")
	defer (*n.Member.Internals().Cancel)()
	others := relayAcceptor{n.Replicator().(stubCluster), make(chan string, 1)}
	*n.Member.Internals().Replicator = others
	n.State().SetRoute("y", name, fsm.Members{All: 1, Queuing: 1})
	m := n.subscriber("m", name)
	batch := engine.AppendForward(forward.NewBatchBuffer(),
		engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p"}.Build(), []string{name})

	g, accepted := n.b.Groups().Get(name), make(chan error, 1)
	g.Internals().Mu.Lock()
	go (*stateMachine)(n.clusterNode).Receive("x", batch, func(err error) { accepted <- err })
	awaitCallOf(t, "(*Group).Count")
	*m.Internals().Subs[name].Internals().Ended = true
	n.b.Groups().Internals().Mu.Lock()
	delete(n.b.Groups().Internals().ByName, name)
	n.b.Groups().Internals().Mu.Unlock()
	n.b.Internals().Index.Remove(g.Internals().Filter, g)
	g.Internals().Mu.Unlock()

	require.NoError(t, <-accepted)
	require.Len(t, others.nodes, 1)
}

// Guarantee 7: a node looks for a member of a group among its own sessions, and among the routes of
// the other nodes. If a session moved between the two, the node would find none and drop the
// message. A move waits for the gate, so the search must be inside of it.
func TestNoMemberMovesDuringTheSearchForOne(t *testing.T) {
	const name = "$share/g/t"
	msg := &core.Message{TopicName: "t", QoS: 1}
	for what, search := range map[string]func(n *testNode){
		"passed on": func(n *testNode) { n.tryAllNodes(&relay{msg: msg, group: name}) },
		"held": func(n *testNode) {
			a := ack.NewPending(nil)
			a.Add()
			n.deliverHeld(heldMessage{msg: msg, group: name, wait: a})
		},
	} {
		t.Run(what, func(t *testing.T) {
			n := newTestNode(t)
			defer (*n.Member.Internals().Cancel)()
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

// Guarantee 5: a member with QoS 0 gets no repetition of a will. That settles the will for the
// group. Otherwise the nodes would pass the will to each other until they refused it, and it would
// be published again for ever.
func TestRepeatedWillIsNotPassedAroundAmongMembersWithQoS0(t *testing.T) {
	const name = "$share/g/t"
	for _, connected := range []bool{true, false} {
		n := newTestNode(t)
		m := n.b.Internals().NewSession("m")
		sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: name}, nil)
		require.NoError(t, err)
		*sub.Internals().S = m
		_, err = m.Internals().Subscribe(sub)
		require.NoError(t, err)
		m.Internals().Online.Store(connected)
		sc := n.b.NewBatch()
		sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
		*sc.Routed().Internals().Origin = &core.Origin{Will: 3, Again: 1}
		require.Equal(t, connected, n.b.Internals().DeliverMember(sc, sub, name))
		sc.Release()
		(*n.Member.Internals().Cancel)()
	}
}
