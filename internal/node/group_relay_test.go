package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: x gets a message for a shared group, relays it to a member on this node, and fails
// before it has told the sender. The sender then sends the message again, to the same member. The
// group must not get it twice. The sender is another node in the first case, and this node in the
// second.
func TestRelayedAndSentAgain(t *testing.T) {
	msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1}
	pass := func(t *testing.T, n *testNode) *engine.Session {
		t.Helper()
		m := n.subscriber("m", testGroup)
		for _, request := range []struct {
			attempt uint64
			comes   int
		}{
			{1, 1},
			{1, 0}, // the first answer may have been lost
			{2, 1}, // the message has left this node, and comes back
		} {
			b, err := n.machine().Serve(t.Context(), "x",
				relayRequest(0, &relay{group: testGroup, msg: msg, attempt: request.attempt}))
			require.NoError(t, err)
			require.Equal(t, membership.NewAnswer(relayTaken), b)
			require.Len(t, takeAll(m), request.comes)
		}
		m.Queue().Push(core.Entry{Msg: msg, QoS: 1, Share: testGroup, Redelivered: true})
		return m
	}
	t.Run("by another node", func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		m := pass(t, n)
		for _, c := range []struct {
			number uint64
			has    int
		}{{2, 1}, {3, 2}} {
			r := engine.RoutedFixture{
				Packet: &packets.Publish{TopicName: "t", QoS: 1},
				ID:     engine.MsgID{Origin: 4, Number: c.number}, GroupsOnly: true,
			}.Build()
			accepted := false
			n.machine().Receive("y",
				batchOf(r, testGroup), func(err error) {
					require.NoError(t, err)
					accepted = true
				})
			require.True(t, accepted)
			require.Equal(t, c.has, m.Queue().Len())
		}
	})
	t.Run("by this node", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "x")
			m := pass(t, n)
			a := ack.NewPending(nil)
			answered := false
			a.OnDone(func(code packets.ReasonCode) { answered = code == packets.Success })
			r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: msg.ID, GroupsOnly: true}.Build()
			n.Forwarder.Peer("x").Internals().Forward(forward.OutgoingBatchFixture{
				Buf:   batchOf(r, testGroup),
				Waits: []*ack.Pending{a}, Picks: []forward.GroupPick{{
					Groups: []string{testGroup}, Msg: msg,
					Wait: a,
				}},
			}.Build())
			n.machine().NodeDown(9, membership.Node{Name: "x"}, "self")
			n.takeBatches()[0].fail()
			synctest.Wait()
			require.True(t, answered)
			require.Equal(t, 1, m.Queue().Len())
			n.cancelAndWait()
		})
	})
}

// Guarantees 5 and 7: the cluster evicted this node, and it has joined again. It must not deliver
// or relay messages that it was sent before the failure, because their senders have sent them to
// other nodes since.
func TestWhatCameBeforeAnEvictionIsDropped(t *testing.T) {
	batch := func(index uint64) []byte {
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 1},
			ID:     engine.MsgID{Origin: 4, Number: index},
		}.Build()
		b := batchOf(r, testGroup)
		forward.StampBatch(b, forward.BatchID{Index: index})
		return b
	}
	// back makes a node that was evicted at index 5 and has come back at index 7.
	back := func(t *testing.T) *testNode {
		t.Helper()
		n := newTestNode(t, "x", "y")
		n.State().Enter("self", fsm.Member{Since: 7})
		n.finishChange(8)
		return n
	}
	receive := func(n *testNode, index uint64) (answered bool) {
		n.machine().Receive("x", batch(index), func(err error) {
			require.NoError(n.t, err)
			answered = true
		})
		return answered
	}
	pass := func(t *testing.T, n *testNode, taken, from uint64) error {
		t.Helper()
		msg := &core.Message{ID: engine.MsgID{Origin: 5, Number: taken}, TopicName: "t", QoS: 1}
		_, err := n.machine().Serve(t.Context(), "x",
			relayRequest(taken, &relay{index: from, group: testGroup, msg: msg, attempt: taken}))
		return err
	}
	t.Run("forwarded", func(t *testing.T) {
		n := back(t)
		m := n.subscriber("m", testGroup)
		require.False(t, receive(n, 4), "it comes back to x with everything that was sent here")
		require.Zero(t, m.Queue().Len())
		require.True(t, receive(n, 8))
		require.Equal(t, 1, m.Queue().Len())
	})
	t.Run("relayed to it", func(t *testing.T) {
		n := back(t)
		m := n.subscriber("m", testGroup)
		require.ErrorIs(t, pass(t, n, 4, 4), errs.ErrNotServing)
		require.Zero(t, m.Queue().Len())
		require.NoError(t, pass(t, n, 8, 4), "that x has had it for longer does no harm")
		require.Equal(t, 1, m.Queue().Len())
	})
	t.Run("relayed by another that was evicted", func(t *testing.T) {
		n := back(t)
		m := n.subscriber("m", testGroup)
		n.State().Enter("x", fsm.Member{Since: 8})
		require.ErrorIs(t, pass(t, n, 8, 4), errs.ErrNotServing)
		require.Zero(t, m.Queue().Len())
	})
	t.Run("to be relayed", func(t *testing.T) {
		n := back(t)
		m := n.subscriber("m", testGroup)
		msg := &core.Message{TopicName: "t", QoS: 1}
		require.Equal(t, packets.ServerUnavailable,
			n.relayOne(&relay{msg: msg, group: testGroup, index: 4, until: time.Now()}))
		require.Zero(t, m.Queue().Len())
		require.Equal(t, packets.Success, n.relayOne(&relay{
			msg: msg, group: testGroup, index: 8,
			until: time.Now(),
		}))
		require.Equal(t, 1, m.Queue().Len())
	})
	t.Run("held for sessions that were being restored", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t)
			var code packets.ReasonCode
			a := ack.NewPending(func(c packets.ReasonCode) { code = c })
			n.failovers.held = []heldMessage{{msg: &core.Message{TopicName: "t", QoS: 1}, wait: a}}
			n.onEvicted()
			go n.failovers.run()
			synctest.Wait()
			require.Equal(t, packets.ServerUnavailable, code)
			n.cancel()
		})
	})
}

// The failed node received the messages of each publisher in order. If a restored session has a
// message of a publisher, the failed node had handled all earlier messages of this publisher as
// well. They are not delivered when they come back, because the session may have subscribed after
// them. This does not apply to messages that arrived in another way.
func TestWhatTheFailedNodeHadDealtWith(t *testing.T) {
	id := func(origin, number uint64) engine.MsgID { return engine.MsgID{Origin: origin, Number: number} }
	for name, tc := range map[string]struct {
		m    core.Message
		want bool
	}{
		"before":                 {core.Message{ID: id(5, 6), Publisher: "p"}, false},
		"after":                  {core.Message{ID: id(5, 8), Publisher: "p"}, true},
		"another publisher":      {core.Message{ID: id(5, 6), Publisher: "other"}, true},
		"by another node":        {core.Message{ID: id(4, 6), Publisher: "p"}, true},
		"behind what was passed": {core.Message{ID: id(5, 4), Publisher: "group"}, true},
		"behind what was kept":   {core.Message{ID: id(5, 4), Publisher: "retained"}, true},
		"of a bridge":            {core.Message{ID: id(5, 6), Publisher: engine.ReservedPrefix + "bridge/"}, true},
		"of nobody":              {core.Message{ID: id(5, 6)}, true},
	} {
		for _, early := range []bool{false, true} {
			n := newTestNode(t)
			stored := &fsm.Session{
				Expiry:        60,
				Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": storedSubscription("t", 1)}),
			}
			for seq, e := range []core.Entry{
				{Msg: &core.Message{ID: id(5, 7), Publisher: "p", TopicName: "t", QoS: 1}},
				{Msg: &core.Message{ID: id(5, 9), Publisher: engine.ReservedPrefix + "bridge/", TopicName: "t", QoS: 1}},
				{
					Msg:   &core.Message{ID: id(5, 7), Publisher: "group", TopicName: "t", QoS: 1},
					Share: "$share/g/t",
				},
				{
					Msg: &core.Message{
						ID: id(5, 7), Publisher: "retained", TopicName: "t",
						QoS: 1,
					},
					Retain: true,
				},
				{Msg: &core.Message{ID: id(5, 7), TopicName: "t", QoS: 1}},
			} {
				e.Seq = uint64(1 + seq)
				e.QoS = 1
				stored.Entries = append(stored.Entries, e)
			}
			s := n.RestoreSession(&engine.FailoverSession{ClientID: "s", Stored: stored, Placement: fsm.Placement{FailoverIndex: 3}})
			seen := s.Queue().Len()
			tc.m.TopicName = "t"
			tc.m.QoS = 1
			a := ack.NewPending(func(packets.ReasonCode) {})
			if !early {
				s.Place().FinishRestore()
			}
			n.deliverHeld(heldMessage{msg: &tc.m, failoverIndex: 3, wait: a})
			if early {
				s.Place().FinishRestore()
			}
			require.Equal(t, tc.want, s.Queue().Len() > seen, "%s, early %v", name, early)
		}
	}
}

// Guarantee 7: a message for a shared group is relayed to a node whose store fails. Until that node
// says what has become of the message, it may have it. So the sender must ask the same node again,
// and not another one, and only one member there may get the message.
func TestRelayedWhileTheStoreFails(t *testing.T) {
	msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1}
	t.Run("to this node", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "x")
			var members []*engine.Session
			for _, id := range []string{"m1", "m2"} {
				m := n.subscriber(id, testGroup)
				markPersistent(m)
				members = append(members, m)
			}
			log := useStore(n.clusterNode, new(acceptingStore))
			setHealth(log, kv.RefusingWrites)
			pass := func(limit time.Duration) ([]byte, error) {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				return n.machine().Serve(ctx, "x",
					relayRequest(0, &relay{group: testGroup, msg: msg, attempt: 1}))
			}
			for range 3 {
				_, err := pass(time.Second)
				require.Error(t, err)
			}
			answered := make(chan []byte, 1)
			go func() {
				b, _ := pass(time.Hour)
				answered <- b
			}()
			synctest.Wait()
			require.Empty(t, answered)
			commit(t.Context(), log)
			require.Equal(t, membership.NewAnswer(relayTaken), <-answered)
			b, err := pass(time.Second)
			require.NoError(t, err)
			require.Equal(t, membership.NewAnswer(relayTaken), b)
			require.Equal(t, 1, members[0].Queue().Len()+members[1].Queue().Len())
			require.Empty(t, n.relayed)
		})
	})
	t.Run("from this node", func(t *testing.T) {
		for name, c := range map[string]struct {
			redelivery bool
			fails      int
			want       packets.ReasonCode
			asked      int
		}{
			"its publisher has a limit":    {false, 1000, packets.ServerUnavailable, 0},
			"the answer was lost":          {false, 3, packets.Success, 4},
			"a member leaves it to others": {true, 1000, packets.Success, 1001},
		} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newTestNode(t, "x", "y")
					for _, node := range []string{"x", "y"} {
						n.State().SetRoute(node, testGroup, fsm.Members{All: 1, Online: 1})
					}
					var asked []string
					n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
						if len(asked) > c.fails {
							return membership.NewAnswer(relayTaken), nil
						}
						return nil, errors.New("the store fails")
					}, &asked})
					p := &relay{
						msg: msg, group: testGroup, until: time.Now().Add(relayTimeout),
						redelivery: c.redelivery,
					}
					require.Equal(t, c.want, n.relayOne(p))
					if c.asked > 0 {
						require.Len(t, asked, c.asked)
					}
					require.Len(t, slices.Compact(asked), 1, "whoever was asked may have it")
				})
			})
		}
	})
}

// Guarantee 7: a node fails while it redelivers a message from one of its members to another node.
// This node takes over the member's session, and the client acknowledges the message here. When the
// message then arrives from the other node, the group must not get it again.
func TestAnsweredByARestoredMember(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			n := newTestNode(t, "x")
			msg := &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: qos}
			stored := &fsm.Session{
				Expiry:        60,
				Subscriptions: fsm.SubscriptionsOf(map[string][]byte{testGroup: storedSubscription(testGroup, qos)}),
			}
			stored.Entries = []core.Entry{{Msg: msg, QoS: qos, Share: testGroup, Seq: 1}}
			m := n.RestoreSession(&engine.FailoverSession{ClientID: "m", Stored: stored, Placement: fsm.Placement{FailoverIndex: 5}})
			m.Place().FinishRestore()
			n.connect(m)
			m.Internals().SendQueued(0)
			if qos == 1 {
				require.True(t, m.Queue().PubAck(1, packets.Success))
			} else {
				m.Queue().PubRec(outboxOf(m), 1, packets.Success)
				require.True(t, m.Queue().PubComp(1))
			}
			require.Zero(t, m.Queue().Len())
			r := engine.RoutedFixture{
				Packet: &packets.Publish{TopicName: "t", QoS: qos}, ID: msg.ID,
				GroupsOnly: true, PossiblyDelivered: true,
			}.Build()
			n.machine().Receive("x",
				batchOf(r, testGroup), func(err error) {
					require.NoError(t, err)
				})
			require.Zero(t, m.Queue().Len())
		})
	}
}

// The only member on this node is offline, and gets a message that x has relayed, because x has no
// connected member any more. This node does not know that yet. It must not send the message to x
// and back in a loop without a pause.
func TestMessageDoesNotGoBackAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancel()
		m := n.subscriber("m", testGroup)
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
		n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
		msg := &core.Message{TopicName: "t", QoS: 1, ID: engine.MsgID{Origin: 4, Number: 1}}
		for attempt := range uint64(2) {
			given, _ := n.deliverRelayed(&relay{group: testGroup, msg: msg, attempt: attempt})
			require.NotNil(t, given)
			synctest.Wait()
			require.Empty(t, n.takeBatches())
			require.Equal(t, 1, m.Queue().Len())
			time.Sleep(2 * engine.RelayInterval)
			batches := n.takeBatches()
			require.Len(t, batches, 1, "x has a connected member, as far as this node knows")
			batches[0].done(nil)
			synctest.Wait()
			require.Zero(t, m.Queue().Len())
		}
	})
}

// Guarantee 7: a message for a shared group was sent to a node that fails, and a member on this
// node gets it instead. This node records that the group has the message, so that the group does
// not get it again when the publisher repeats it.
func TestGroupHasWhatWasSentToAFailedNode(t *testing.T) {
	n := newTestNode(t, "x")
	m := n.subscriber("m", testGroup)
	origin := &core.Origin{PacketID: 7, At: 3}
	msg := &core.Message{
		ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 2, Publisher: "p",
		Origin: origin,
	}
	n.Forwarder.Internals().RedeliverGroups(forward.OutgoingBatchFixture{
		Picks: []forward.GroupPick{{Groups: []string{testGroup}, Msg: msg, Wait: ack.NewPending(nil), Origin: origin}},
	}.Build())
	require.Equal(t, 1, m.Queue().Len())
	n.useCluster(commandRecorder{n.stub(), new([][]byte)})
	go n.logStore.Run(t.Context())
	has, err := n.anyNodeDelivered(t.Context(), &core.Message{
		Publisher: "p",
		Origin:    &core.Origin{PacketID: 7, At: 9, Again: 5},
	}, testGroup)
	require.NoError(t, err)
	require.True(t, has)
}

// Guarantees 6 and 7: this node relays a QoS 2 message for a shared group to another node. The
// group has the message only when a member has it. If the publisher sends the message again
// meanwhile, it must not be taken for a repetition before that is certain.
func TestGroupHasWhatIsRelayedWhenAMemberHasIt(t *testing.T) {
	for name, taken := range map[string]bool{"taken": true, "refused": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y")
				n.State().SetRoute("y", testGroup, fsm.Members{All: 1, Online: 1})
				begin := time.Now()
				n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
					if taken && time.Since(begin) > relayTimeout/2 {
						return membership.NewAnswer(relayTaken), nil
					}
					return nil, errors.New("the store fails")
				}, new([]string)})
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 2},
					ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p",
					Origin: &core.Origin{PacketID: 7, At: 3},
				}.Build()
				var result error
				n.machine().Receive("x",
					batchOf(r, testGroup), func(err error) { result = err })
				has, err := n.hasDelivered(t.Context(), 0, "p",
					&core.Origin{PacketID: 7, At: 9, Again: 5}, testGroup)
				require.NoError(t, err)
				require.Equal(t, taken, has)
				synctest.Wait()
				require.Equal(t, taken, result == nil)
			})
		})
	}
}

// Guarantee 7: x redelivers a QoS 2 message to a member here, which is gone, so this node relays it
// to y. Only now does the log say that the session on x has the message. That is where it comes
// from, so the group does not have it yet.
func TestRelayedMessageIsStillWhereItComesFrom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.State().SetRoute("y", testGroup, fsm.Members{All: 1, Online: 1})
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 2},
			ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p", GroupsOnly: true,
		}.Build()
		asked := 0
		n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
			asked++
			if asked > 1 {
				return membership.NewAnswer(relayTaken), nil
			}
			(*stateObserver)(n.clusterNode).SessionTook("m", &core.Entry{
				QoS: 2, Share: testGroup, Msg: &core.Message{ID: r.ID()},
			})
			return membership.NewAnswer(relayNoMember), nil
		}, new([]string)})
		accepted := false
		batch := batchOf(r, testGroup)
		forward.StampBatch(batch, forward.BatchID{Index: 1})
		n.finishChange(1)
		n.machine().Receive("x", batch, func(error) { accepted = true })
		time.Sleep(time.Second)
		synctest.Wait()
		require.True(t, accepted)
		require.Equal(t, 2, asked, "no member has the message")
		n.cancelAndWait()
	})
}

// Guarantees 7 and 11: x and y have the members of a shared group, and cannot take a message. Only
// if the queues on both are full, it is dropped, and at once. A message that is redelivered from a
// session is kept waiting instead, since its session still has it.
func TestMessageThatIsRelayedWhileQueuesAreFull(t *testing.T) {
	for name, c := range map[string]struct {
		x, y       byte // their answers for two seconds, after which x takes the message
		redelivery bool
		takes      time.Duration
	}{
		"all are full":                 {x: relayFull, y: relayFull},
		"one has room":                 {x: relayFull, y: relayTaken},
		"a member moves":               {x: relayMoving, y: relayFull, takes: 2 * time.Second},
		"this is not known yet":        {x: relayNoMember, y: relayFull, takes: 2 * time.Second},
		"redelivered, and all is full": {x: relayFull, y: relayFull, redelivery: true, takes: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y")
				for _, node := range []string{"x", "y"} {
					n.State().SetRoute(node, testGroup, fsm.Members{All: 1, Queuing: 1})
				}
				began := time.Now()
				var asked []string
				n.useCluster(callRecorder{n.Replicator(), func(node string) ([]byte, error) {
					switch {
					case node == "y":
						return membership.NewAnswer(c.y), nil
					case time.Since(began) >= 2*time.Second:
						return membership.NewAnswer(relayTaken), nil
					}
					return membership.NewAnswer(c.x), nil
				}, &asked})
				p := &relay{
					msg: &core.Message{TopicName: "t", QoS: 1}, group: testGroup, redelivery: c.redelivery,
					until: time.Now().Add(relayTimeout),
				}
				require.Equal(t, packets.Success, n.relayOne(p))
				require.InDelta(t, c.takes, time.Since(began), float64(2*engine.RelayInterval))
				if c.takes == 0 && c.y == relayFull {
					slices.Sort(asked)
					require.Equal(t, []string{"x", "x", "x", "y", "y", "y"}, asked,
						"once more as the last resort, and once to tell the members of the loss")
				}
				n.cancel()
			})
		})
	}
}
