package node

import (
	"encoding/binary"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 8: a publisher's node forwards a message to this node and to a node that has already
// failed, because it does not know of the failure yet. The message is not delivered to the restored
// sessions at once. They get it when the publisher's node sends it again for them, after the
// earlier messages that only the failed node was sent. Otherwise they would get it out of order, or
// twice.
func TestWhatWasSentBeforeTheFailureWasKnown(t *testing.T) {
	n := newTestNode(t, "x")
	n.finishChange(5)
	own, restored := n.subscriber("own", "t"), n.restoredAt(5, "restored", "t")
	n.receives(4, 2, 0)
	require.Equal(t, []uint64{2}, numbers(own), "is not for x to send again")
	require.Empty(t, numbers(restored))
	n.receives(5, 1, 5)
	n.receives(5, 2, 5)
	n.receives(5, 3, 0)
	require.Equal(t, []uint64{1, 2, 3}, numbers(restored))
	require.Equal(t, []uint64{2, 3}, numbers(own))
}

// A QoS 0 message that was forwarded to this node and to a failed node is delivered to the restored
// sessions at most once. Nobody sends it again for them.
func TestQoS0SentBeforeTheFailureWasKnownComesNotAgain(t *testing.T) {
	n := newTestNode(t, "x")
	n.finishChange(5)
	m := n.restoredAt(5, "restored", "t")
	n.connect(m)
	receives := func(index, number uint64) int {
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t"}, ID: engine.MsgID{Origin: 4, Number: number},
			Publisher: "p",
		}.Build()
		b := batchOf(r)
		forward.StampBatch(b, forward.BatchID{Index: index})
		n.machine().Receive("x", b, func(err error) { require.NoError(t, err) })
		return outboxOf(m).Len()
	}
	require.Zero(t, receives(4, 1))
	require.NotZero(t, receives(5, 2))
}

// Guarantee 3: x sends a message again for the restored sessions, and then the same message also
// arrives as an ordinary one, because x had routed it before it knew of the failure. The restored
// session recognises it by its ID and does not get it twice.
func TestWhatIsSentAfterTheFailureAndCameBack(t *testing.T) {
	n := newTestNode(t, "x")
	n.finishChange(5)
	m := n.restoredAt(5, "restored", "t")
	n.receives(5, 1, 5)
	takeAll(m) // its client has it
	n.receives(5, 1, 0)
	require.Empty(t, numbers(m))
	n.receives(5, 2, 0)
	require.Equal(t, []uint64{2}, numbers(m))
}

// Guarantees 5 and 8: a node was sent a message, and the cluster evicts it before it has accepted
// the message. The node must not answer. The sender then sends the message to the successors, in
// order with the others that the node has not accepted. If the node refused the message instead,
// the publisher would send it again after newer ones.
func TestNodeThatIsEvictedAnswersNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		happens func(n *testNode)
		answers bool
	}{
		"evicted": {func(n *testNode) {
			n.machine().NodeDown(7, n.identity(), "x")
		}, false},
		"evicted, and back": {func(n *testNode) {
			n.machine().NodeDown(7, n.identity(), "x")
			n.setUp(true)
			n.State().Enter("self", fsm.Member{Since: 8})
		}, false},
		"it cannot keep it": {func(*testNode) {}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "x")
			p := proposalRecorder{n.stub(), new([]proposal)}
			n.useCluster(p)
			n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
			m := n.subscriber("m", "t")
			makePersistent(m)
			n.finishChange(5)
			var answers []error
			r := engine.RoutedFixture{
				Packet: &packets.Publish{TopicName: "t", QoS: 1},
				ID:     engine.MsgID{Origin: 4, Number: 1}, Publisher: "p",
			}.Build()
			b := batchOf(r)
			forward.StampBatch(b, forward.BatchID{Index: 5})
			n.machine().Receive("x", b, func(err error) {
				answers = append(answers, err)
			})
			n.proposeChanges()
			require.Empty(t, answers, name)
			require.NotEmpty(t, *p.made)
			tc.happens(n)
			for _, made := range *p.made {
				made.done(nil, errs.ErrNotReplicated)
			}
			synctest.Wait()
			require.Len(t, answers, map[bool]int{true: 1}[tc.answers], name)
			n.cancelAndWait()
		})
	}
}

// When x fails, everything for the successor y waits until the messages for x have come back, and
// is sent after them. What was routed before the failure is marked with the membership index before
// it.
func TestSuccessorIsToldWhatPrecedesTheFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.finishChange(4)
		n.publish("x", "1")
		toX := n.takeBatches()
		batch := n.b.NewBatch()
		p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte("2")}
		beginPublish(batch, &p, "publisher")
		n.stampRouted(batch)
		n.Forwarder.Peer("y").Send(batch, nil)
		batch.Routed().Wait().OnDone(func(packets.ReasonCode) { n.acks.Add(1) })
		a := batch.Routed().Wait()
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		batch.Release()
		a.Finish(packets.Success)
		n.publish("y", "3")
		require.Empty(t, n.takeBatches())
		toX[0].fail()
		batches := n.takeBatches()
		require.Equal(t, []string{"1", "2", "3"}, n.accept("y", batches))
		for i, index := range []uint64{9, 4, 9} {
			require.Equal(t, index, indexOfBatch(batches[i].buf))
		}
		require.EqualValues(t, 3, n.acks.Load())
		n.cancelAndWait()
	})
}

// If nothing was sent to the failed node, messages to its successor do not wait.
func TestSuccessorWithNothingToWaitFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		synctest.Wait()
		for _, node := range []string{"y", "z"} {
			n.publish(node, node)
			require.Equal(t, []string{node}, n.accept(node, n.takeBatches()))
		}
		n.cancel()
	})
}

// One member of a shared group may have had a message, and another member gets it in its place. If
// that one answers the message, with success or with an error, the group does not get the message
// again. If the member leaves without an answer, or if no other member can have had the message,
// the group gets it again.
func TestGroupHasAnswered(t *testing.T) {
	for name, tc := range map[string]struct {
		redelivered, possiblyDelivered bool
		ends                           func(m *engine.Session)
		again                          int
	}{
		"answered": {true, true, func(m *engine.Session) {
			m.Queue().PubAck(1, packets.Success)
		}, 0},
		"refused": {true, true, func(m *engine.Session) {
			m.Queue().PubAck(1, packets.NotAuthorized)
		}, 0},
		"left": {true, true, func(m *engine.Session) { takeAll(m) }, 1},
		"answered, and sent to nobody": {true, false, func(m *engine.Session) {
			m.Queue().PubAck(1, packets.Success)
		}, 0},
		"left, and sent to nobody": {true, false, func(m *engine.Session) { takeAll(m) }, 1},
		"had by no other": {false, false, func(m *engine.Session) {
			m.Queue().PubAck(1, packets.Success)
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			m := n.subscriber("m", testGroup)
			comes := func(redelivered, possiblyDelivered bool) {
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 1},
					ID:     engine.MsgID{Origin: 4, Number: 2}, GroupsOnly: redelivered, PossiblyDelivered: possiblyDelivered,
				}.Build()
				n.machine().Receive("x",
					batchOf(r, testGroup), func(err error) {
						require.NoError(t, err)
					})
			}
			comes(tc.redelivered, tc.possiblyDelivered)
			m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 10})
			m.Queue().SendQueued(n.newOutbox(), 0)
			require.Equal(t, 1, m.Queue().InFlight())
			tc.ends(m)
			comes(true, true)
			require.Equal(t, tc.again, m.Queue().Len())
			m.Queue().Detach()
		})
	}
}

// Guarantees 4 and 7: a member of a shared group leaves with an unacknowledged message. This node
// redelivers the message to another member only after all nodes know that the group has it. If it
// did so earlier and failed, the publisher would send the message again, and the group would get it
// twice.
func TestWhatIsNotCommittedIsNotRedelivered(t *testing.T) {
	msg := &core.Message{
		ID: engine.MsgID{Origin: 1, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2,
		Origin: &core.Origin{PacketID: 7, At: 3},
	}
	for name, leaves := range map[string]func(*engine.Session){
		"client away":  func(s *engine.Session) { redeliverGroups(s) },
		"session over": (*engine.Session).End,
	} {
		for _, lost := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				p := proposalRecorder{stubCluster{forwarded: n.sent}, new([]proposal)}
				n.useCluster(p)
				n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
				n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
				m := n.subscriber("m", testGroup)
				makePersistent(m)
				batch := n.b.NewBatch()
				beginAgain(batch, msg)
				setOrigin(batch, msg.Origin)
				require.True(t, n.b.DeliverShared(batch, n.b.Groups().Get(testGroup)))
				batch.Release()
				go leaves(m)
				synctest.Wait()
				require.Empty(t, n.takeBatches(), name)
				n.proposeChanges()
				require.NotEmpty(t, *p.made)
				for _, made := range *p.made {
					if lost {
						made.done(nil, errs.ErrNodeLost)
						continue
					}
					n.State().Delivered.Agree("p", msg.Origin,
						dedup.Recipient{Kind: dedup.Group, Name: testGroup})
					made.done(nil, nil)
				}
				synctest.Wait()
				n.Forwarder.Peer("x").Flush()
				sent := n.takeBatches()
				if lost {
					require.Empty(t, sent, name)
				} else {
					require.Len(t, sent, 1, name)
				}
				time.Sleep(engine.RedeliverTimeout) // for somebody to accept it
				synctest.Wait()                     // for the goroutine that ends the session
				n.cancelAndWait()
			})
		}
	}
}

// Guarantee 8: two nodes that were sent the same messages fail, one soon after the other. Messages
// that come back from the first one are for the sessions that were there, including those that the
// second node had taken over in the meantime. The second node's own sessions get theirs when the
// messages come back from the second node. So each session gets them once and in order.
func TestWhatComesBackFromOneOfTwoFailedNodes(t *testing.T) {
	n := newTestNode(t, "x")
	n.finishChange(9)
	restored := func(id string, steps ...uint64) *engine.Session {
		stored := &fsm.Session{
			Expiry:        60,
			Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": storedSubscription("t", 1)}),
		}
		var o fsm.Placement
		for _, index := range steps {
			if o.FailoverIndex != 0 {
				o.EarlierFailovers = append(o.EarlierFailovers, o.FailoverIndex)
			}
			o.FailoverIndex = index
		}
		s := n.RestoreSession(&engine.FailoverSession{ClientID: id, Stored: stored, Placement: o})
		s.Place().FinishRestore()
		return s
	}
	first, second, both := restored("first", 5), restored("second", 7), restored("both", 5, 7)
	n.receivesBack(9, 1, 7, 4)
	n.receivesBack(9, 3, 7, 4)
	n.receivesBack(9, 2, 5, 4)
	n.receivesBack(9, 3, 5, 4)
	n.receivesBack(9, 4, 7, 5)
	require.Equal(t, []uint64{2, 3}, numbers(first))
	require.Equal(t, []uint64{1, 3, 4}, numbers(second))
	require.Equal(t, []uint64{2, 3, 4}, numbers(both),
		"what was sent to the second node before it had this session is not for it")
}

// A session may have been on a failed node, and then on a second node that failed as well. Messages
// that have come back for the sessions of the first node are kept until this node has also taken
// over those of the second.
func TestReturnedWaitsForLaterFailovers(t *testing.T) {
	n := newTestNode(t, "x")
	m := n.restoredAt(7, "m", "t")
	accepted := 0
	hold := func(number, lost uint64, returned bool) {
		a := ack.NewPending(func(code packets.ReasonCode) {
			require.Equal(t, packets.Success, code)
			accepted++
		})
		msg := &core.Message{
			ID: engine.MsgID{Origin: 4, Number: number}, Publisher: "p", TopicName: "t",
			QoS: 1,
		}
		n.failovers.held = append(n.failovers.held,
			heldMessage{msg: msg, failoverIndex: lost, wait: a, returned: returned})
	}
	hold(1, 5, true)
	hold(2, 5, false)
	hold(3, 7, false)
	n.failovers.queue = []*failover{{index: 7}}
	deliver := func(index uint64) (list []uint64) {
		for _, h := range n.failovers.release(index) {
			list = append(list, h.msg.ID.Number)
			n.deliverHeld(h)
		}
		return list
	}
	require.Equal(t, []uint64{1, 2}, deliver(5))
	require.Equal(t, 1, accepted, "the second, for which nobody else can come")
	n.failovers.queue = nil
	require.Equal(t, []uint64{1, 3}, deliver(7))
	require.Equal(t, []uint64{3}, numbers(m))
	require.Equal(t, 2, accepted, "the third waits until it is kept")
}

// indexOfBatch returns the log index that StampBatch wrote.
func indexOfBatch(b []byte) uint64 { return binary.BigEndian.Uint64(b[1:]) }

// Guarantees 2 and 8: the failed node had handled batch 10 of Origin 4 before the subscription
// existed. The successor skips only the messages of that batch and of earlier ones. The ID of a
// message does not matter: a message with a low one may have arrived late, and been sent to the
// client.
func TestSuccessorSkipsOnlyWhatTheFailedNodeHadHandled(t *testing.T) {
	for name, test := range map[string]struct {
		id         engine.MsgID
		firstBatch uint64
		comes      bool
	}{
		"earlier batch":            {engine.MsgID{Origin: 4, Number: 1}, 2, false},
		"last handled batch":       {engine.MsgID{Origin: 4, Number: 6}, 10, false},
		"low ID in a later batch":  {engine.MsgID{Origin: 4, Number: 5}, 11, true},
		"never sent":               {engine.MsgID{Origin: 4, Number: 5}, 0, true},
		"another run of that node": {engine.MsgID{Origin: 7, Number: 1}, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			n.finishChange(5)
			sub := engine.SubscriptionFixture{Filter: "t", QoS: 1, Watermarks: &dedup.Watermarks{
				{Origin: 3, Number: 99}, {Origin: 4, Number: 10},
			}}.Build()
			stored := &fsm.Session{
				Expiry: 60, Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": engine.AppendSubscription(nil, sub)}),
			}
			s := n.RestoreSession(&engine.FailoverSession{ClientID: "c", Placement: fsm.Placement{FailoverIndex: 5}, Stored: stored})
			s.Place().FinishRestore()
			receiveAsSuccessor(t, n, test.id, test.firstBatch)
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

// Guarantee 2: a message is on its way to a failed node, while the successor handles later batches
// of the same sender. The client subscribes to a new filter at the successor, and unsubscribes from
// its old one. One of its filters has matched the message all the time, so the client gets the
// message.
func TestMessageForAFailedNodeSurvivesAChangeOfTheFilter(t *testing.T) {
	watermarks := func(origin, number uint64) *dedup.Watermarks {
		return &dedup.Watermarks{{Origin: origin, Number: number}}
	}
	before, after := watermarks(4, 1), watermarks(4, 9)
	for name, test := range map[string]struct {
		old       *engine.Subscription
		unrelated int
		comes     bool
	}{
		"old filter matches":    {engine.SubscriptionFixture{Filter: "#", Watermarks: before}.Build(), 0, true},
		"without serials":       {engine.SubscriptionFixture{Filter: "#"}.Build(), 0, true},
		"with those of another": {engine.SubscriptionFixture{Filter: "#", Watermarks: watermarks(3, 9)}.Build(), 0, true},
		"among a few":           {engine.SubscriptionFixture{Filter: "#", Watermarks: before}.Build(), 5, true},
		"among very many":       {engine.SubscriptionFixture{Filter: "#", Watermarks: before}.Build(), 500, true},
		"made after it":         {engine.SubscriptionFixture{Filter: "#", Watermarks: after}.Build(), 0, false},
		"does not match":        {engine.SubscriptionFixture{Filter: "other", Watermarks: before}.Build(), 0, false},
		"too many to check":     {engine.SubscriptionFixture{Filter: "other", Watermarks: before}.Build(), 500, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			n.finishChange(5)
			*test.old.Internals().QoS = 1
			subs := map[string][]byte{test.old.Filter(): engine.AppendSubscription(nil, test.old)}
			for i := range test.unrelated {
				filter := fmt.Sprint("unrelated/", i)
				subs[filter] = engine.AppendSubscription(nil, engine.SubscriptionFixture{Filter: filter}.Build())
			}
			s := n.RestoreSession(&engine.FailoverSession{
				ClientID: "c", Placement: fsm.Placement{FailoverIndex: 5},
				Stored: &fsm.Session{Expiry: 60, Subscriptions: fsm.SubscriptionsOf(subs)},
			})
			s.Place().FinishRestore()
			n.connect(s)
			*connOf(s).Internals().S = s
			n.HandledBatches().Add("x", dedup.Serial{Origin: 4, Number: 10})
			_, err := s.Internals().Subscribe(engine.SubscriptionFixture{S: s, Filter: "t", QoS: 1}.Build())
			require.NoError(t, err)
			require.NotNil(t, s.Internals().Unsubscribe(test.old.Filter()))
			receiveAsSuccessor(t, n, engine.MsgID{Origin: 4, Number: 1}, 2)
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

// receiveAsSuccessor gives the node a message for the topic "t" that was first sent to a failed
// node.
func receiveAsSuccessor(t *testing.T, n *testNode, id engine.MsgID, firstBatch uint64) {
	t.Helper()
	batch := batchOf(engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: id, Publisher: "p",
		Target: reroute.Target{FailoverIndex: 5, SentAt: 5, FirstBatch: firstBatch},
	}.Build())
	forward.StampBatch(batch, forward.BatchID{Index: 5})
	n.machine().Receive("x", batch, func(err error) { require.NoError(t, err) })
}

// Guarantee 5: a node fails while it redelivers a message of a member that has got later ones. The
// successor sends the message to the member, together with a new one. The other nodes must know its
// packet identifier. Otherwise the next successor would send a PUBREL with the identifier 0, and
// the client would close each connection.
func TestNextSuccessorKnowsWhatTheFirstSuccessorSentLate(t *testing.T) {
	a := newBareNode(t)
	a.Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
	k := a.StoreForTest("m")
	k.Expiry = 60
	entry := func(seq uint64) core.Entry {
		m := &core.Message{ID: core.ID{Number: seq}, TopicName: "t", QoS: 2}
		return core.Entry{Msg: m, Seq: seq, QoS: 2}
	}
	reserved, later := entry(1), entry(2)
	reserved.Share = "$share/g/t"
	later.State = core.Sent
	later.PacketID = 2
	k.Add(reserved)
	k.Add(later)

	s := a.n.RestoreSession(a.Stored("self", "m"))
	s.Place().FinishRestore()
	defer stopExpiry(s)
	s.Queue().Push(entry(3))
	s.Queue().Stored(3)
	out := *a.n.newOutbox()
	s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 10})
	s.Queue().SendQueued(&out, 0)
	a.n.machine().Apply(1, "self", changesNow(s))
	for i, e := range a.Facts().Sessions()["m"].Entries {
		require.Equal(t, core.Sent, e.State, i)
		require.Equal(t, uint16(i+1), e.PacketID)
	}
	s.Queue().PubRec(&out, 1, packets.Success)
	a.n.machine().Apply(2, "self", changesNow(s))
	successor := a.n.RestoreSession(a.Stored("self", "m"))
	require.Equal(t, []uint16{1}, successor.Queue().Released())
}
