package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 5 and 7: when a member of a shared group leaves, its unacknowledged messages go to
// other members. Only the owner of the member's session may redeliver them. If a node that has lost
// the session did so too, the group would get the messages twice.
func TestOnlyTheOwnerRedelivers(t *testing.T) {
	for name, c := range map[string]struct {
		owner string
		up    bool
		want  int
	}{
		"on its owner":            {"self", true, 1},
		"its successor has it":    {"x", true, 0},
		"evicted a moment ago":    {"self", false, 0},
		"not kept, and node lost": {"", true, 0},
	} {
		for how, goes := range map[string]func(*engine.Session){
			"client away":  func(s *engine.Session) { redeliverGroups(s) },
			"session over": (*engine.Session).End,
		} {
			t.Run(name+"/"+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newTestNode(t, "x")
					n.setUp(c.up)
					n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
					m := n.subscriber("m", testGroup)
					if c.owner != "" {
						n.State().Facts().Placements["m"] = &fsm.Placement{
							Node: c.owner, Owner: c.owner,
							Epoch: 3,
						}
					}
					m.Queue().Push(core.Entry{
						Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1,
						Share: testGroup,
					})
					go goes(m)
					synctest.Wait()
					require.Len(t, n.takeBatches(), c.want)
					time.Sleep(engine.RedeliverTimeout) // for somebody to accept it
				})
			})
		}
	}
}

// [MQTT-3.3.1-1]: if a member was sent a message and has not acknowledged it, the message is
// redelivered with a mark that a client may have had it. The next member gets it with DUP, because
// it may be the same client, connected to another node.
func TestRedeliveredMessageIsPossiblyDelivered(t *testing.T) {
	for name, c := range map[string]struct {
		e   core.Entry
		dup bool
	}{
		"queued":                       {core.Entry{State: core.Queued}, false},
		"sent":                         {core.Entry{State: core.Sent}, true},
		"perhaps sent by another node": {core.Entry{State: core.Queued, PossiblyDelivered: true}, true},
		"perhaps sent at QoS 1 before": {core.Entry{State: core.Queued, QoS: 2}, true},
		"perhaps redelivered before":   {core.Entry{State: core.Queued, Redelivered: true}, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
			c.e.QoS = max(1, c.e.QoS)
			c.e.Share = testGroup
			c.e.Msg = &core.Message{TopicName: "t", QoS: c.e.QoS}
			n.redeliver(c.e)
			batches := n.takeBatches()
			require.Len(t, batches, 1)
			f := firstOfBatch(t, batches[0].buf)
			var received engine.Routed
			received.BeginForwarded(&f, 0, 0)
			require.Equal(t, c.dup, received.PossiblyDelivered())
		})
	}
}

// A message for a shared group may have to wait until this node has restored the sessions of a
// failed node. If it was marked as one that a client may have had, it must keep this mark.
func TestHeldForAGroupStaysPossiblyDelivered(t *testing.T) {
	for _, possiblyDelivered := range []bool{false, true} {
		n := newTestNode(t)
		n.failovers.busy = true
		batch := n.b.NewBatch()
		beginAgain(batch, &core.Message{TopicName: "t", QoS: 1})
		*batch.Routed().Internals().PossiblyDelivered = possiblyDelivered
		n.RouteGroup(batch, testGroup)
		a := batch.Routed().Wait()
		a.OnDone(func(code packets.ReasonCode) { require.Equal(t, packets.Success, code) })
		batch.Release()
		a.Finish(packets.Success)
		m := n.subscriber("m", testGroup)
		n.failovers.finish()
		require.Equal(t, 1, m.Queue().Len())
		m.Queue().Entries(func(e *core.Entry) { require.Equal(t, possiblyDelivered, e.PossiblyDelivered) })
	}
}

// Guarantee 4: a member redelivers a message to its group, and the group chooses the same member.
// Its node fails before it has removed the first copy, so the replicated state has two. The
// successor keeps one of them, and removes the other from the replicated state. It keeps both if
// they are for different groups, or if the delivery of the first one has started.
func TestMemberThatGetsItsOwnRedeliveryHasItOnce(t *testing.T) {
	for name, tc := range map[string]struct {
		first, second core.Entry
		left          int
	}{
		"QoS 2": {
			core.Entry{QoS: 2, State: core.Queued},
			core.Entry{QoS: 2, State: core.Sent, PacketID: 7},
			1,
		},
		"QoS 1": {
			core.Entry{QoS: 1, State: core.Sent, PacketID: 6},
			core.Entry{QoS: 1, State: core.Queued},
			1,
		},
		"of another group": {
			core.Entry{QoS: 2, State: core.Queued},
			core.Entry{QoS: 2, State: core.Queued, Share: "$share/h/t"},
			2,
		},
		"its delivery began": {
			core.Entry{QoS: 2, State: core.Sent, PacketID: 6},
			core.Entry{QoS: 2, State: core.Queued},
			2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			var proposed [][]byte
			n.useCluster(commandRecorder{n.stub(), &proposed})
			n.State().Facts().Placements["s"] = &fsm.Placement{
				Node: "self", Owner: "self", Epoch: 3,
				MovedEpoch: 3, FailoverIndex: 3,
			}
			stored := n.State().StoreForTest("s")
			stored.Expiry = 60
			stored.Subscriptions = fsm.SubscriptionsOf(map[string][]byte{testGroup: engine.AppendSubscription(nil,
				engine.SubscriptionFixture{Filter: testGroup, QoS: 2}.Build())})
			for i, e := range []core.Entry{tc.first, tc.second} {
				e.Seq = uint64(1 + i)
				e.Msg = &core.Message{
					ID:        engine.MsgID{Origin: 5, Number: 7},
					Publisher: "p", TopicName: "t", QoS: 2,
				}
				if e.Share == "" {
					e.Share = testGroup
				}
				stored.Add(e)
			}
			s := n.RestoreSession(n.State().Stored("self", "s"))
			s.Place().FinishRestore()
			defer stopExpiry(s)
			require.Equal(t, tc.left, s.Queue().Len())
			n.proposeChanges()
			for _, cmd := range proposed {
				n.machine().Apply(9, "self", cmd)
			}
			live := 0
			for i := range n.State().Facts().Sessions()["s"].Entries {
				if n.State().Facts().Sessions()["s"].Entries[i].State != core.Done {
					live++
				}
			}
			require.Equal(t, tc.left, live)
		})
	}
}

// Guarantee 7: a member redelivers a message to another node, and that node fails before it has
// accepted the message. The message must come back to the group, although all nodes know that the
// group had it. A message that was sent to the failed node at first, and not redelivered, does not
// come back: all nodes know then that a member has it.
func TestRedeliveredToANodeThatFails(t *testing.T) {
	for name, want := range map[string]int{"redelivered": 1, "given at first": 0} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				m := n.subscriber("m", testGroup)
				n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
				msg := &core.Message{
					ID: engine.MsgID{Origin: 1, Number: 1}, Publisher: "p",
					TopicName: "t", QoS: 2, Origin: &core.Origin{PacketID: 7, At: 3},
				}
				n.State().Delivered.Agree("p", msg.Origin,
					dedup.Recipient{Kind: dedup.Group, Name: testGroup})
				if name == "redelivered" {
					n.redeliver(core.Entry{Msg: msg, QoS: 2, Share: testGroup})
				} else {
					batch := n.b.NewBatch()
					beginAgain(batch, msg)
					setOrigin(batch, msg.Origin)
					n.RouteGroup(batch, testGroup)
					batch.Routed().Wait().OnDone(func(packets.ReasonCode) {})
					batch.Release()
				}
				n.Forwarder.Peer("x").Flush()
				synctest.Wait()
				sent := n.takeBatches()
				require.Len(t, sent, 1)
				require.Zero(t, m.Queue().Len())
				n.machine().NodeDown(9, membership.Node{Name: "x"}, "self")
				sent[0].fail()
				synctest.Wait()
				require.Equal(t, want, m.Queue().Len())
				n.cancelAndWait()
			})
		})
	}
}

// Guarantee 7: a node relayed a message to a member here, who has taken it to another node, and
// redelivered it from there to a node that fails. When the message comes here again, the group gets
// it, unless the member still has it.
func TestWhatWasRelayedHereMayComeBack(t *testing.T) {
	for name, left := range map[string]bool{"it has left": true, "it is still here": false} {
		t.Run(name, func(t *testing.T) {
			e := core.Entry{
				Msg: &core.Message{ID: engine.MsgID{Origin: 5, Number: 7}, TopicName: "t", QoS: 1},
				QoS: 1, Share: testGroup, PossiblyDelivered: true,
			}
			n := newTestNode(t, "x")
			m := n.subscriber("m", testGroup)
			_, err := n.machine().Serve(t.Context(), "x",
				relayRequest(0, &relay{group: testGroup, msg: e.Msg, attempt: 1}))
			require.NoError(t, err)
			if left {
				require.Len(t, takeAll(m), 1)
			}
			from := newTestNode(t, "x")
			from.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
			batch := from.b.NewBatch()
			from.b.RedeliverOne(batch, &e, nil, false, func(bool, packets.ReasonCode) {})
			batch.Release()
			batches := from.takeBatches()
			require.Len(t, batches, 1)
			n.machine().Receive("x", batches[0].buf,
				func(err error) { require.NoError(t, err) })
			require.Equal(t, 1, m.Queue().Len())
		})
	}
}

// Guarantee 4: a member redelivered a QoS 2 message of its group to another one, and got it back.
// Its node failed before it had removed the first entry, so the successor has both. The client gets
// only one, even if it was connected when the node failed.
func TestSuccessorRemovesTheSecondCopyOfARedelivery(t *testing.T) {
	for name, first := range map[string]core.Entry{
		"disconnected": {State: core.Queued},
		"connected":    {State: core.Queued, PossiblyDelivered: true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			m := n.subscriber("m", testGroup)
			msg := &core.Message{ID: engine.MsgID{Origin: 5, Number: 7}, TopicName: "t", QoS: 2}
			first.Seq = 1
			first.Msg = msg
			first.QoS = 2
			first.Share = testGroup
			m.Queue().Resume(first)
			m.Queue().Resume(core.Entry{
				Seq: 2, Msg: msg, QoS: 2, Share: testGroup, State: core.Sent, PacketID: 2,
			})
			acknowledged := &core.Message{ID: engine.MsgID{Origin: 5, Number: 8}, TopicName: "t", QoS: 2}
			m.Queue().Resume(core.Entry{Seq: 3, Msg: acknowledged, QoS: 2, Share: testGroup})
			n.Cluster.Internals().Acked.Add(engine.GroupMessage{ID: acknowledged.ID, Group: testGroup})
			m.Internals().DropGroupDuplicates()
			var left []uint64
			m.Queue().Entries(func(e *core.Entry) { left = append(left, e.Seq) })
			require.Equal(t, []uint64{2}, left)
		})
	}
}

// Guarantee 4: a member has reserved a message for redelivery, and is sent a later one. The
// reserved message must not count as sent: the successor of the session would send it again to the
// client, although another member, or even this one, has had it since.
func TestReservedMessageDoesNotCountAsSent(t *testing.T) {
	a := newBareNode(t)
	a.Facts().Placements["x"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
	s := a.n.newSession("x")
	setEpoch(s, 1)
	makePersistent(s)
	lockSession(s)
	defer unlockSession(s)
	s.LogMeta()
	push := func(share string) {
		msg := &core.Message{TopicName: "t", QoS: 2}
		require.True(t, s.Queue().Push(core.Entry{Msg: msg, QoS: 2, Share: share}))
	}
	push("$share/g/t")
	push("")
	s.Queue().Reserve(func(e *core.Entry) bool { return e.Share != "" })
	for seq := uint64(2); seq < 4; seq++ {
		a.n.logStore.Sent(s, &core.Entry{Seq: seq, PacketID: core.IDOf(seq)})
		a.n.machine().Apply(1, "self", changesNow(s))
		entries := a.Facts().Sessions()["x"].Entries
		require.Equal(t, core.Queued, entries[0].State)
		require.Zero(t, entries[0].PacketID)
		require.Equal(t, core.Sent, entries[1].State)
		push("")
	}
}

// Guarantee 7: a member of a shared group disconnects, and its message waits to be redelivered
// until all nodes know that the group has had it. If the cluster evicts this node before, its
// successors have the message. This node must not redeliver it as well, even if it has joined
// again.
func TestEvictedNodeDoesNotRedeliver(t *testing.T) {
	for name, removed := range map[string]bool{"removed": true, "not removed": false} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			n.finishChange(4)
			called := false
			n.b.Internals().WhenReplicated("member", func() { called = true })
			if removed {
				n.State().Leave(5, "self")
				n.State().Enter("self", fsm.Member{Since: 6})
				n.finishChange(6)
			}
			n.proposeChanges()
			n.wait()
			require.Equal(t, !removed, called)
		})
	}
}

// Guarantee 4: a client connects again with Clean Start, and its session ends before all nodes know
// which QoS 2 message it had from a shared group. The next member's node hears that the publisher
// may send the message again. If the next member's node fails, the message goes to another one.
func TestNextMemberTellsWhatTheGroupHas(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	to := dedup.Recipient{Kind: dedup.Group, Name: testGroup}
	for name, committed := range map[string]bool{"all know": true, "this node knows": false} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x", "y")
			n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
			n.State().Delivered.Take("pub", o, to, true)
			if committed {
				n.State().Delivered.Agree("pub", o, to)
			}
			n.redeliver(core.Entry{
				State: core.Sent, QoS: 1, Share: testGroup, Fresh: true,
				Msg: &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o},
			})
			batches := n.takeBatches()
			require.Len(t, batches, 1)
			f := firstOfBatch(t, batches[0].buf)
			require.Equal(t, committed, f.Origin == nil)
			n.State().SetRoute("x", testGroup, fsm.Members{})
			n.State().SetRoute("y", testGroup, fsm.Members{All: 1, Online: 1})
			lost := forward.OutgoingBatchFixture{Redelivery: true, Picks: []forward.GroupPick{{
				Groups: []string{testGroup}, Wait: ack.NewPending(nil), Origin: f.Origin,
				Msg: &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o},
			}}}.Build()
			n.Forwarder.Internals().RedeliverGroups(lost)
			require.Len(t, n.takeBatches(), 1, "the next one after that")
		})
	}
}

// sendForGroup sends a QoS 2 message to x for a member there, and x does not answer. The replicated
// log says that the member has the message. The result is an entry with this message.
func sendForGroup(n *testNode) core.Entry {
	n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
	batch := n.b.NewBatch()
	beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 2}, "pub")
	n.Forwarder.Peer("x").Send(batch, []string{testGroup})
	e := core.Entry{QoS: 2, Share: testGroup, Msg: batch.Routed().Message()}
	batch.Release()
	require.Len(n.t, n.takeBatches(), 1)
	(*stateObserver)(n.clusterNode).SessionTook("first", &e)
	return e
}

// redeliverAfterFailure redelivers an entry to x, calls meanwhile, and lets x fail before it
// answers. It returns the batches that are then sent to y, which has another member.
func redeliverAfterFailure(n *testNode, e *core.Entry, meanwhile func()) []forwardedBatch {
	n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
	routing := n.b.NewBatch()
	n.b.Internals().PrepareRedelivery(routing, e, nil)
	require.True(n.t, n.RouteGroup(routing, testGroup))
	batch := n.Forwarder.Peer("x").Internals().Batch()
	routing.Release()
	require.Len(n.t, n.takeBatches(), 1)
	meanwhile()
	n.State().SetRoute("x", testGroup, fsm.Members{})
	n.State().SetRoute("y", testGroup, fsm.Members{All: 1, Online: 1})
	n.Forwarder.Internals().RedeliverGroups(batch)
	return n.takeBatches()
}

// relayRequests relays an entry to a member on x, and returns the number of requests for that.
// reply is called for each of them. The caller runs in a bubble.
func relayRequests(n *testNode, e *core.Entry, reply func() byte) (requests int) {
	n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
	n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
		requests++
		return membership.NewAnswer(reply()), nil
	}, new([]string)})
	batch := n.b.NewBatch()
	n.b.Internals().PrepareRedelivery(batch, e, e.Msg.Origin)
	batch.Routed().LimitToGroups()
	n.relayLater(batch.Routed(), testGroup)
	batch.Release()
	time.Sleep(time.Second)
	n.cancelAndWait()
	return requests
}

func memberTakes() byte { return relayTaken }

// Guarantee 7: before x has answered, its member has redelivered the message to a member here. That
// one leaves too, and redelivers the message to x, which fails. What the replicated log has said of
// the first member is outdated, so another member must get the message.
func TestMessageThatIsSentBackSurvivesTheFailureOfTheNode(t *testing.T) {
	n := newTestNode(t, "x", "y")
	e := sendForGroup(n)
	require.Len(t, redeliverAfterFailure(n, &e, func() {}), 1, "no member has the message")
}

// Guarantee 7: the same holds if the message is relayed by a request, because the member that
// should get it is moving to another node.
func TestMessageThatIsSentBackIsRelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		e := sendForGroup(n)
		require.Equal(t, 1, relayRequests(n, &e, memberTakes), "no member has the message")
	})
}

// Guarantee 7: a message is redelivered with its origin. Meanwhile its exchange ends, and the group
// gets the publisher's next message with the same packet identifier. That says nothing about the
// first message.
func TestRedeliveredMessageIsNotTakenForTheNextWithItsIdentifier(t *testing.T) {
	first := core.Entry{QoS: 2, Share: testGroup, Fresh: true, Msg: &core.Message{
		TopicName: "t", QoS: 2, Publisher: "pub", Origin: &core.Origin{PacketID: 7, At: 3},
	}}
	reuse := func(n *testNode) {
		n.State().Delivered.End("pub", dedup.Key{PacketID: 7}, 5)
		next := &core.Origin{PacketID: 7, At: 9}
		n.State().Delivered.Agree("pub", next, dedup.GroupOf(testGroup))
	}
	t.Run("after a failure", func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.RecordGroupDelivery(first.Msg, testGroup)
		require.Len(t, redeliverAfterFailure(n, &first, func() { reuse(n) }), 1)
	})
	t.Run("relayed", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "x")
			reuse(n)
			require.Equal(t, 1, relayRequests(n, &first, memberTakes))
		})
	})
}

// Guarantee 7: a member on x gets the lock for a message that is relayed, but this node gets no
// such answer. The message goes to no other member, which might need no lock for it.
func TestLockedMessageIsNotRelayedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		e := sendForGroup(n)
		require.Equal(t, 1, relayRequests(n, &e, func() byte {
			n.State().Apply(1, "x", fsm.RestoreLockCommand(fsm.LockFor("winner", &e).Append(nil)))
			return relayNoMember
		}))
	})
}

// Guarantee 7: a member redelivers a message whose exchange with the publisher ended so long ago
// that no node remembers the end. The message waits for a failover, or is relayed, before the next
// member gets it. No node may record the exchange again: nothing would end it, and a later message
// with the same packet identifier could count as its repetition.
func TestRedeliveryDoesNotOpenAnExchangeAgain(t *testing.T) {
	for name, give := range map[string]func(n *testNode){
		"held": func(n *testNode) { n.failovers.finish() },
		"relayed": func(n *testNode) {
			m := n.failovers.held[0].msg // what routing has made of the entry
			n.failovers.held = nil
			n.failovers.busy = false
			n.deliverRelayed(&relay{group: testGroup, msg: m, attempt: 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.failovers.busy = true
			o := &core.Origin{PacketID: 7, At: 3}
			old := &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o}
			n.redeliver(core.Entry{QoS: 1, Share: testGroup, Fresh: true, Msg: old})
			m := n.subscriber("m", testGroup)
			give(n)
			require.Equal(t, 1, m.Queue().Len())
			require.Zero(t, n.State().Delivered.Len())
			require.Same(t, o, old.Origin, "other sessions share the message")
		})
	}
}

// Guarantee 7: the publisher uses the packet identifier of a queued message again, and only this
// node knows so far that the group has the new message. The old message is redelivered without its
// origin. Otherwise it would count as one that a member has, as soon as all nodes know of the new
// one, and nobody would get it after a node failed.
func TestOldMessageIsNotTakenForTheNextWithItsIdentifier(t *testing.T) {
	n := newTestNode(t, "x")
	n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
	old, next := &core.Origin{PacketID: 7, At: 3}, &core.Origin{PacketID: 7, At: 100}
	n.State().Delivered.End("pub", dedup.KeyOf(old), 50)
	n.State().Delivered.Take("pub", next, dedup.GroupOf(testGroup), true)
	n.redeliver(core.Entry{
		QoS: 2, Share: testGroup, Fresh: true,
		Msg: &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: old},
	})
	batches := n.takeBatches()
	require.Len(t, batches, 1)
	require.Nil(t, firstOfBatch(t, batches[0].buf).Origin)
}
