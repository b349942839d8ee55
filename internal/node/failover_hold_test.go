package node

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// Messages for the sessions of a failed node wait until these are restored. A message for the
// sessions of a later failure is not delivered together with those of an earlier one.
func TestHeldMessagesWaitForTheirFailover(t *testing.T) {
	q := &newBareNode(t).n.failovers
	q.busy = true
	q.hold(heldMessage{failoverIndex: 5})
	q.hold(heldMessage{failoverIndex: 9})
	require.Equal(t, []heldMessage{{failoverIndex: 5}}, q.release(5))
	require.Equal(t, []heldMessage{{failoverIndex: 9}}, q.held)
}

// Guarantee 8: while the sessions of a failed node are restored, messages for them wait. Those that
// the failed node had been sent are delivered first, then those that this node has routed since,
// and last those that arrive during the delivery.
func TestHeldMessagesStayInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		q := &n.failovers
		q.busy = true
		s := n.newSession("s")
		sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: "t", QoS: 1}, nil)
		require.NoError(t, err)
		*sub.Internals().S = s
		*s.Internals().Failovers = reroute.HistoryOf(&fsm.Placement{FailoverIndex: 9})
		_, err = s.Internals().Subscribe(sub)
		require.NoError(t, err)
		var hold func(payload string, returned bool)
		hold = func(payload string, returned bool) {
			a := ack.NewPending(func(packets.ReasonCode) {
				if payload == "1" {
					hold("5", false)
				}
			})
			msg := &core.Message{
				ID: engine.MsgID{Number: uint64(payload[0])}, TopicName: "t", QoS: 1,
				Payload: []byte(payload),
			}
			q.hold(heldMessage{msg: msg, failoverIndex: 9, wait: a, returned: returned})
		}
		hold("3", false)
		hold("1", true)
		hold("4", false)
		hold("2", true)
		require.Len(t, q.held, 4)
		q.finish()
		require.Empty(t, q.held)
		require.False(t, q.busy)
		var got []string
		s.Queue().Entries(func(e *core.Entry) { got = append(got, string(e.Msg.Payload)) })
		require.Equal(t, []string{"1", "2", "3", "4", "5"}, got)
		n.cancel()
	})
}

// Guarantees 3 and 9: a node sent messages, was evicted, and the messages arrive afterwards. They
// are refused, even if the node has joined again since.
func TestReceiveRefusesWhoWasEvicted(t *testing.T) {
	n := newBareNode(t).n
	n.setUp(true)
	n.State().Enter("self", fsm.Member{Since: 2})
	n.State().Enter("x", fsm.Member{Since: 3})
	n.finishChange(4)
	receive := func(index uint64) (answer error) {
		batch := forward.NewBatchBuffer()
		forward.StampBatch(batch, forward.BatchID{Index: index})
		n.machine().Receive("x", batch, func(err error) { answer = err })
		return answer
	}
	require.NoError(t, receive(4))
	n.State().Leave(2, "x")
	require.ErrorIs(t, receive(4), membership.ErrSentBeforeEviction)
	n.finishChange(7)
	n.State().Enter("x", fsm.Member{Since: 7})
	require.ErrorIs(t, receive(6), membership.ErrSentBeforeEviction, "of the run before")
	require.NoError(t, receive(7))
}

// Guarantee 5: the sender of a message has applied more of the log than this node. The part that is
// missing here may say that this node takes over sessions. So the message is accepted only after
// this node has applied that part and restored the sessions.
func TestReceiveWaitsForTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBareNode(t).n
		n.setUp(true)
		n.State().Enter("self", fsm.Member{Since: 2})
		n.State().Enter("x", fsm.Member{Since: 3})
		n.finishChange(4)
		accepted := 0
		receive := func(index uint64) {
			batch := forward.NewBatchBuffer()
			forward.StampBatch(batch, forward.BatchID{Index: index})
			n.machine().Receive("x", batch, func(err error) {
				require.NoError(t, err)
				accepted++
			})
		}
		receive(4)
		require.Equal(t, 1, accepted)
		go receive(5)
		synctest.Wait()
		require.Equal(t, 1, accepted)
		n.failovers.add(&failover{index: 5, failed: "y"})
		n.finishChange(5)
		synctest.Wait()
		require.Equal(t, 1, accepted, "the sessions are not made yet")
		go n.failovers.run()
		synctest.Wait()
		require.Equal(t, 2, accepted)
		n.cancel()
	})
}

// Guarantee 4: another node asks for a session that this node has taken over, but this node has not
// applied the log up to there yet. It answers after it has, instead of saying that there is no such
// session.
func TestOfferWaitsForTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBareNode(t).n
		n.setUp(true)
		n.finishChange(4)
		var answers [][]byte
		ask := func(index uint64) {
			req := codec.AppendUint(codec.AppendString(membership.NewRequest(membership.CallOffer), "client"), 1)
			b, err := n.machine().Serve(t.Context(), "x",
				codec.AppendUint(codec.AppendBool(req, false), index))
			require.NoError(t, err)
			answers = append(answers, b)
		}
		ask(4)
		go ask(5)
		synctest.Wait()
		require.Len(t, answers, 1)
		n.finishChange(5)
		synctest.Wait()
		require.Len(t, answers, 2)
		n.cancel()
	})
}

// restoreWith creates a session that fails over at index 5, with subscriptions of QoS 1.
func (s *testNode) restoreWith(entries []core.Entry, filters ...string) *engine.Session {
	stored := &fsm.Session{Expiry: engine.NeverExpires, Entries: entries}
	for _, filter := range filters {
		stored.SetSubscription(filter, storedSubscription(filter, 1))
	}
	return s.RestoreSession(&engine.FailoverSession{ClientID: "m", Stored: stored, Placement: fsm.Placement{FailoverIndex: 5}})
}

func sharesOf(s *engine.Session) (list []string) {
	s.Queue().Entries(func(e *core.Entry) { list = append(list, e.Share) })
	return list
}

// Guarantee 7: a session is a member of two groups, and has an ordinary subscription. A message
// that arrives during its failover is for each of the three [MQTT-4.8.2-4].
func TestRestoredSessionGetsAMessageForEachOfItsGroups(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	m := n.restoreWith(nil, "t", "$share/a/t", "$share/b/t")
	batch := n.b.NewBatch()
	defer batch.Release()
	beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "p")
	n.b.Internals().Route(batch)
	m.Place().FinishRestore()
	require.ElementsMatch(t, []string{"", "$share/a/t", "$share/b/t"}, sharesOf(m))
}

// Guarantee 5: a restored session has a message from its group. The copy for its ordinary
// subscription was still on its way to the failed node, and is no repetition.
func TestMessageOfAGroupDoesNotReplaceTheOrdinaryCopy(t *testing.T) {
	const name = "$share/a/t"
	for _, late := range []bool{false, true} {
		n := newTestNode(t)
		msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1}
		m := n.restoreWith([]core.Entry{{Msg: msg, QoS: 1, Share: name, Seq: 1}}, "t", name)
		if late {
			m.Place().FinishRestore()
		}
		for range 2 {
			n.deliverHeld(heldMessage{msg: msg, failoverIndex: 5, returned: true, wait: waitForOne()})
		}
		m.Place().FinishRestore()
		require.Equal(t, []string{name, ""}, sharesOf(m))
		n.cancel()
	}
}

// Guarantee 2: the sessions of a failed node cannot be read, so no message waits for them. A
// message that does not depend on them must be delivered, and not only acknowledged.
func TestHeldMessageIsDeliveredUnlessItIsForAnUnreadSession(t *testing.T) {
	const name = "$share/a/t"
	msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1}
	unread := []*fsm.Session{{Subscriptions: fsm.SubscriptionsOf(map[string][]byte{name: nil})}}
	for what, h := range map[string]heldMessage{
		"for a group that has got another member": {msg: msg, group: name},
		"for a session that was restored earlier": {msg: msg, failoverIndex: 5, returned: true},
	} {
		for _, late := range []bool{false, true} {
			n := newTestNode(t)
			m := n.restoreWith(nil, "t", name)
			m.Place().FinishRestore()
			n.failovers.busy = true
			h.wait = waitForOne()
			if late {
				n.failovers.markUnreadable(unread)
			}
			n.failovers.hold(h)
			n.failovers.markUnreadable(unread)
			require.Equal(t, []string{h.group}, sharesOf(m), what)
			n.cancel()
		}
	}
}

// Guarantee 2: a message is not held, since its session cannot be read. It is refused even if the
// store recovers at that moment.
func TestMessageForAnUnreadSessionIsRefusedAlthoughTheStoreRecovers(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	q := &n.failovers
	q.markUnreadable([]*fsm.Session{{Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": nil})}})
	x := q.unreadable.Load()
	a := waitForOne()
	q.markReadable()
	q.refuseOrDeliver(x, heldMessage{msg: &core.Message{TopicName: "t", QoS: 1}, failoverIndex: 5, wait: a})
	require.True(t, a.Result().IsError())
}

// Guarantee 7: a member takes a message along to this node, and acknowledges it. Its previous owner
// fails before it has accepted the message, so the sender gives it to the group again. The member
// must not get it again on the same connection.
func TestMessageThatCameWithAMemberIsNotRepeated(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1}
	m := n.subscriber("m", testGroup)
	m.Queue().Push(core.Entry{Msg: msg, QoS: 1, Share: testGroup})
	*m.Internals().LastTransferred = m.Queue().Last()
	n.connect(m)
	m.Internals().SendQueued(0)
	require.True(t, m.Queue().PubAck(1, packets.Success))

	r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: msg.ID, GroupsOnly: true}.Build()
	n.machine().Receive("x", batchOf(r, testGroup),
		func(err error) { require.NoError(t, err) })
	require.Zero(t, m.Queue().Len())
}

// Guarantee 7: a failover ends only after the node was evicted and has joined again. A session that
// ends then redelivers nothing, so it must stay in the store for its successor.
func TestOutdatedSessionThatEndsIsNotForgotten(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	s := n.persistentSession("m")
	n.logStore.Drop(s)
	n.endTerm()
	lockSession(s)
	defer unlockSession(s)
	s.Internals().MarkEnded()
	require.Nil(t, s.Changes())
}

// Guarantee 2: the node serves no clients from the moment at which it is evicted, even while its
// term cannot end yet.
func TestNodeStopsServingBeforeItsMembershipEnds(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	n.markAnnounced()
	var evicting sync.WaitGroup
	n.WithinTerm(func() {
		evicting.Go(n.onEvicted)
		awaitCallOf(t, "(*terms).end")
		n.markAnnounced() // as joinAttempt.run does
		require.False(t, n.Serving())
	})
	evicting.Wait()
	require.False(t, n.Serving())
}

// Guarantee 2: a successor was evicted, but has not heard of it. The store says that the next
// successor has the session. A message that was held for the session must not be acknowledged. The
// failover ends even if the replicated log never explains this.
func TestHeldMessageIsRefusedIfTheNextSuccessorHasTheSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		store := &acceptingStore{stale: []string{sessionkv.Space("m")}}
		useSharedWriter(n.clusterNode, kv.NewFencedWriter(store, n.Log(), nil, nil))
		o := &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 5}
		n.State().Facts().Placements["m"] = o
		stored := &fsm.Session{Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": nil})}
		n.failovers.add(&failover{
			index: 5, failed: "x", sessions: []engine.FailoverSession{{ClientID: "m", Placement: *o, Stored: stored}},
		})
		a := waitForOne()
		n.failovers.hold(heldMessage{msg: &core.Message{TopicName: "t", QoS: 1}, failoverIndex: 5, wait: a})
		go n.failovers.run()
		time.Sleep(2 * staleTimeout)
		require.True(t, a.Result().IsError())
		require.False(t, n.failovers.inProgress())
	})
}

// Guarantee 2: a message comes back from a failed node when this node is being evicted itself.
func TestReturnedMessageIsRefusedOnANodeThatIsEvicted(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	n.setUp(false)
	n.endTerm()
	a := waitForOne()
	n.failovers.hold(heldMessage{msg: &core.Message{TopicName: "t", QoS: 1}, failoverIndex: 5, wait: a})
	require.True(t, a.Result().IsError())
}

// Guarantee 2: the node joins again after a snapshot, which has its last term. It must not accept a
// batch of that term in the moment before the replicated state has the new one.
func TestNodeThatIsJoiningWasEvictedBefore(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	n.Member.Internals().JoinedAt.Store(9)
	require.True(t, n.WasEvictedSince(8))
	require.False(t, n.WasEvictedSince(9))
}

// Guarantee 5: two nodes fail one after another, and this node takes over sessions from both.
// Messages for the sessions of the second node wait until these are restored, and not only until
// those of the first one are.
func TestMessagesWaitForEachFailoverOfTheirOwn(t *testing.T) {
	n := newTestNode(t)
	n.remote.hold(5, "self", []string{"first", "both"})
	n.remote.hold(7, "self", []string{"second", "both"})
	n.failovers.queue = []*failover{{index: 7}} // not taken yet
	held := func(topic string) int {
		n.failovers.held = nil
		batch := n.b.NewBatch()
		m := &core.Message{TopicName: topic, QoS: 1}
		beginAgain(batch, m)
		require.Equal(t, packets.QoS(1), batch.Routed().QoS())
		n.Route(batch)
		return len(n.failovers.held)
	}
	require.Equal(t, 1, held("first"))
	require.Equal(t, 1, held("second"))
	require.Equal(t, 2, held("both"))
	n.remote.release(5)
	require.Zero(t, held("first"))
	require.Equal(t, 1, held("second"))
	require.Equal(t, 1, held("both"))
	n.remote.release(7)
	require.Zero(t, held("second"))
}
