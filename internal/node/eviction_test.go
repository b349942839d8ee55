package node

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A goroutine may be suspended between any two statements while another one applies the failure of
// a node, or completes a failover. These tests set up what the goroutine finds when it continues.

// Guarantee 5: the node was evicted, and the connection has not noticed its kick yet. The successor
// knows nothing of what the client sends now. After a PUBREL, the client would get the message
// again as a new one [MQTT-4.3.3-6]. After a PUBCOMP, the successor would take the client's next
// message with that packet identifier for a repetition.
func TestLostSessionAnswersNothing(t *testing.T) {
	for name, handle := range map[string]func(t *testing.T, c *engine.Conn, batch *engine.Batch){
		"PUBREC": func(_ *testing.T, c *engine.Conn, batch *engine.Batch) { c.Internals().HandlePubRec(batch, 1, 0) },
		"PUBREL": func(_ *testing.T, c *engine.Conn, batch *engine.Batch) { c.Internals().HandlePubRel(batch, 1) },
		"PUBLISH": func(t *testing.T, c *engine.Conn, batch *engine.Batch) {
			require.True(t, c.Internals().BeginExchange(batch, &packets.Publish{QoS: 2, PacketID: 1}))
		},
		"PUBLISH that was routed": func(_ *testing.T, c *engine.Conn, batch *engine.Batch) {
			c.Internals().AckPublish(batch, engine.AckSlot{ID: 1, Type: packets.TypePubRec}, nil)
		},
		"UNSUBSCRIBE": func(t *testing.T, c *engine.Conn, _ *engine.Batch) {
			require.Error(t, (*c.Internals().S).Internals().FlushJournal(t.Context(), ack.DurabilityQuorum))
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			n.onEvicted()
			handle(t, c, engine.BatchFixture{B: n.b, Conn: c}.Build())
			require.Zero(t, c.Internals().Out.Len())
		})
	}
}

// awaitingPubRec returns the connection of a persistent session that has sent a message with QoS 2
// and the packet identifier 1.
func (s *testNode) awaitingPubRec() *engine.Conn {
	m := s.persistentSession("m")
	m.Queue().Resume(core.Entry{
		Msg: &core.Message{TopicName: "t"}, QoS: 2, Seq: 1, PacketID: 1, State: core.Sent,
	})
	m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 9})
	c := engine.ConnFixture{B: s.b, S: m, Version: packets.V5, Limits: m.Internals().Limits}.Build()
	c.Internals().Out.Pool, *m.Internals().Conn = s.b.Internals().Pool, c
	return c
}

// Guarantee 5: the term of the node has ended, so that nothing is proposed for the session any
// more, but the session is not marked as evicted yet. No wait for the journal counts then.
func TestOutdatedSessionAnswersNothing(t *testing.T) {
	for name, begin := range map[string]func(c *engine.Conn) (end func() bool){
		"PUBCOMP": func(c *engine.Conn) func() bool {
			c.Internals().HandlePubRel(engine.BatchFixture{B: (*c.Internals().S).Internals().B, Conn: c}.Build(), 1)
			return func() bool {
				replicationOf(*c.Internals().S).Internals().Propose()
				return len(c.Internals().WaitingAcks()) == 0
			}
		},
		"PUBREL": func(c *engine.Conn) func() bool {
			rel := new(engine.PendingPubRel)
			return func() bool {
				(*c.Internals().S).Internals().Release(c, rel, packets.Success)
				return rel.Internals().Ready
			}
		},
		"UNSUBACK": func(c *engine.Conn) func() bool {
			return func() bool {
				replicationOf(*c.Internals().S).Internals().Propose()
				return (*c.Internals().S).Internals().FlushJournal(t.Context(), ack.DurabilityQuorum) == nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			*c.Internals().Broken = true // so that nothing is written
			isAnswered := begin(c)
			n.endTerm()
			require.False(t, isAnswered())
		})
	}
}

// Guarantee 5: the changes of a session were dropped because the term has ended, and then a wait
// for them succeeds. The QoS 2 message is not sent, since the successor would send it again.
func TestOutdatedSessionSendsNoUnstoredMessage(t *testing.T) {
	for _, outdated := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			s := *c.Internals().S
			r := n.logStore
			*c.Internals().Writing = true // what is sent stays in the outbox
			lockSession(s)
			s.Queue().Hold(true, 1)
			s.Queue().Push(core.Entry{Msg: &core.Message{TopicName: "t"}, QoS: 2})
			r.Drop(s)
			*r.Internals().Dirty = nil
			if outdated {
				n.endTerm()
			}
			s.Internals().Send(c, 0)
			unlockSession(s)
			r.Internals().Propose()
			synctest.Wait()
			_, waits := s.Queue().Unstored()
			require.Equal(t, outdated, waits)
		})
	}
}

// Guarantee 2: a message waits for a failover, and the node is evicted meanwhile. The next
// successor does not have the message, so its publisher gets an error.
func TestWaitForAFailoverFailsIfTheNodeIsEvicted(t *testing.T) {
	for name, wait := range map[string]func(n *testNode, a *ack.Pending){
		"held": func(n *testNode, a *ack.Pending) {
			a.Add()
			n.failovers.hold(heldMessage{
				msg: &core.Message{TopicName: "t", QoS: 1}, failoverIndex: 8, wait: a,
			})
		},
		"held for a group": func(n *testNode, a *ack.Pending) {
			batch := n.b.NewBatch()
			defer batch.Release()
			beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "p")
			n.failovers.holdForGroup(batch, "$share/g/t")
			a.Include(batch.Routed().Wait())
		},
		"parked": func(n *testNode, a *ack.Pending) {
			n.logStore.Await(a, ack.DurabilityQuorum)
		},
	} {
		for _, evicted := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", evicted), func(t *testing.T) {
				n := newTestNode(t)
				defer n.cancel()
				n.endTerm() // so that the present one is not the zero value
				n.failovers.add(&failover{index: 8})
				a := ack.NewPending(nil)
				wait(n, a)
				var results []bool
				a.Then(func(code packets.ReasonCode) { results = append(results, code.IsError()) })
				if evicted {
					n.endTerm()
				}
				n.failovers.queue = nil
				n.logStore.Unpark()
				n.failovers.finish()
				n.proposeChanges()
				require.Equal(t, []bool{evicted}, results)
			})
		}
	}
}

// Guarantee 7: a session ends while its node is being evicted, so it redelivers no messages of its
// groups. It must stay in the store then, for the successor.
func TestSessionThatEndsOnAnEvictedNodeIsNotForgotten(t *testing.T) {
	for _, up := range []bool{true, false} {
		n := newTestNode(t)
		s := n.persistentSession("m")
		n.logStore.Drop(s)
		n.setUp(up)
		lockSession(s)
		s.Internals().MarkEnded()
		unlockSession(s)
		require.Equal(t, up, s.Changes() != nil)
		n.cancel()
	}
}

// Guarantee 8: the next failure holds the queues again. If it started between their release and the
// end of run, it would rely on that run, and the queues would be held forever.
func TestNoFailureBeginsBeforeReroutingHasEnded(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	r := n.Forwarder.Internals().Rerouting
	p := n.Forwarder.Peer("x")
	var running sync.WaitGroup
	defer running.Wait()
	*r.Internals().Busy = true
	p.Internals().Mu.Lock()
	running.Go(r.Internals().Run)
	awaitCallOf(t, "(*Rerouting).release")
	r.Internals().Mu.Lock()
	defer r.Internals().Mu.Unlock()
	p.Internals().Mu.Unlock()
	awaitCallOf(t, "(*Rerouting).finish")
	require.False(t, r.Internals().Changing.TryLock())
}

// Guarantee 2: the node is evicted while it receives a batch. It does not accept the batch, so the
// sender gives the messages to the successors.
func TestBatchIsNotAcceptedIfTheNodeIsEvictedMeanwhile(t *testing.T) {
	for _, up := range []bool{true, false} {
		n := newTestNode(t, "x")
		s := n.subscriber("m", "t")
		accepted := false
		batch := batchOf(engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p"}.Build())
		var receiving sync.WaitGroup
		lockSession(s)
		receiving.Go(func() {
			n.machine().Receive("x", batch, func(error) { accepted = true })
		})
		awaitCallOf(t, "(*Session).deliverQueued")
		n.setUp(up)
		unlockSession(s)
		receiving.Wait()
		require.Equal(t, up, accepted)
		n.cancel()
	}
}

// Guarantee 7: the node is evicted while it looks for a member of a group. It does not answer that
// there is none, since the sender could drop the message then.
func TestEvictedNodeDoesNotSayThatAGroupHasNoMember(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	req := relayRequest(0, &relay{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}})
	result := make(chan error, 1)
	n.b.Groups().Internals().Mu.Lock()
	go func() {
		_, err := n.machine().Serve(t.Context(), "x", req)
		result <- err
	}()
	awaitCallOf(t, "(*clusterNode).deliverRelayed")
	n.setUp(false)
	n.b.Groups().Internals().Mu.Unlock()
	require.ErrorIs(t, <-result, membership.ErrSentBeforeEviction)
}

// Guarantee 4: the failover of a session has not ended, because the shared store failed. The client
// gets neither a new session, which the failover would replace, nor a second copy of the old one.
func TestConnectIsRefusedWhileItsSessionIsUnread(t *testing.T) {
	for _, cleanStart := range []bool{true, false} {
		n := newTestNode(t, "x")
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 4, FailoverIndex: 8}
		n.failovers.add(&failover{index: 8})
		n.failovers.advance(8)
		n.failovers.unreadable.Store(topics.NewIndex[string]())
		_, err := n.currentSession(t.Context(), "m", cleanStart)
		require.ErrorIs(t, err, engine.ErrStoreUnavailable)
		_, err = n.currentSession(t.Context(), "another", cleanStart)
		require.NoError(t, err)
		n.cancel()
	}
}

// Guarantee 4: a node that joins again is up a moment before it takes over its own sessions. It
// offers none of them until then.
func TestNoSessionIsOfferedWhileTheNodeJoins(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	n.Member.Internals().JoinedAt.Store(8)
	req := codec.AppendUint(codec.AppendString(membership.NewRequest(membership.CallOffer), "m"), 4)
	req = codec.AppendUint(codec.AppendBool(req, false), 0)
	_, err := n.machine().Serve(t.Context(), "x", req)
	require.ErrorIs(t, err, membership.ErrNotJoined)
	n.failovers.advance(8)
	_, err = n.machine().Serve(t.Context(), "x", req)
	require.NoError(t, err)
}

// Guarantee 7: while the failure of a node is being applied, a group may seem to have no member.
// Its message is not dropped then.
func TestGroupMessageIsNotDroppedWhileAFailureIsApplied(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	p := &relay{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}}
	n.Member.Internals().BegunAt.Store(8)
	done, _ := n.tryAllNodes(p)
	require.False(t, done)
	n.failovers.advance(8)
	done, _ = n.tryAllNodes(p)
	require.True(t, done)
}

// Guarantee 7: a failover waits for a message that is being redelivered. Otherwise the message
// could find neither the restored member nor the failover, and would be dropped.
func TestFailoverWaitsForAMessageThatIsRedelivered(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	var redelivery sync.WaitGroup
	defer redelivery.Wait()
	n.failovers.mu.Lock() // so that the message stops before it looks for a failover
	defer n.failovers.mu.Unlock()
	e := core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: "$share/g/t"}
	redelivery.Go(func() {
		n.redeliver(e)
	})
	require.Eventually(t, func() bool { return n.Routing().Active() > 0 },
		5*time.Second, time.Millisecond)
}

// Guarantee 7: a node that comes back restores its own sessions only when it has applied its
// return. A session that ended before that would be left to a successor that does not exist.
func TestFailoverWaitsUntilTheNodeHasJoined(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	n.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
	n.State().StoreForTest("m").Expiry = 60
	n.applyRejoin(7, "self")
	begun := n.failovers.queue[0].begun
	require.NotNil(t, begun)
	<-begun
	require.Equal(t, uint64(7), n.AppliedIndex())
}

// leaseSwitch is a Cluster whose lease the test controls.
type leaseSwitch struct {
	membership.Replicator
	held *atomic.Bool
}

func (l leaseSwitch) Serving() bool { return l.held.Load() }

// Guarantee 3: the clients of a node without a lease may be connected to another node already.
// Nodes that have not applied the failure still send messages here, and no session may get them
// before the lease is back.
func TestNodeWithoutALeaseDeliversNothingFromOtherNodes(t *testing.T) {
	id := engine.MsgID{Origin: 4, Number: 2}
	arrivals := map[string]func(sm *stateMachine, accepted func(error)){
		"forwarded": func(sm *stateMachine, accepted func(error)) {
			r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: id, Publisher: "p"}.Build()
			sm.Receive("y", batchOf(r, testGroup), accepted)
		},
		"relayed": func(sm *stateMachine, accepted func(error)) {
			p := &relay{group: testGroup, msg: &core.Message{ID: id, TopicName: "t", QoS: 1}}
			if _, err := sm.Serve(sm.Context(), "y", relayRequest(0, p)); err == nil {
				accepted(nil)
			}
		},
	}
	endings := map[string]struct {
		happen    func(sm *stateMachine, lease *atomic.Bool)
		delivered int
	}{
		"lease is back": {func(sm *stateMachine, lease *atomic.Bool) {
			lease.Store(true)
			sm.ServingChanged(true)
		}, 1},
		"node gets a snapshot": {func(sm *stateMachine, _ *atomic.Bool) {
			_ = sm.Restore(strings.NewReader(""))
		}, 0},
		"node is evicted": {func(sm *stateMachine, _ *atomic.Bool) {
			(*clusterNode)(sm).onEvicted()
		}, 0},
		"node leaves": {func(sm *stateMachine, _ *atomic.Bool) {
			sm.Member.Internals().Leaving.Store(true)
			close(sm.Member.Internals().End)
		}, 0},
	}
	for way, arrive := range arrivals {
		for name, ending := range endings {
			t.Run(way+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newTestNode(t, "y")
					defer n.cancelAndWait()
					m, sm := n.subscriber("m", testGroup), n.machine()
					var lease, returned atomic.Bool
					var answers atomic.Int32
					n.useCluster(leaseSwitch{n.Replicator(), &lease})
					go func() {
						arrive(sm, func(error) { answers.Add(1) })
						returned.Store(true)
					}()
					time.Sleep(time.Minute)
					require.Zero(t, m.LastNumber(), "the session got the message without a lease")
					require.Zero(t, answers.Load())

					ending.happen(sm, &lease)
					synctest.Wait()
					require.True(t, returned.Load())
					require.EqualValues(t, ending.delivered, m.LastNumber())
					require.EqualValues(t, ending.delivered, answers.Load())
				})
			})
		}
	}
}

// TestNoAcknowledgementIfTheLeaseMayHaveEnded routes three messages to another node, which accepts
// them. If this node may have lost its lease before that, there may be subscribers that it did not
// know, and the client gets no acknowledgement.
func TestNoAcknowledgementIfTheLeaseMayHaveEnded(t *testing.T) {
	for _, ended := range []bool{false, true} {
		n := newTestNode(t, "x")
		n.markAnnounced()
		s := n.subscriber("pub", "t")
		n.connect(s)
		c := *s.Internals().Conn
		*c.Internals().S = s
		*c.Internals().Version = packets.V5
		batch := n.b.NewBatch()
		*batch.Internals().Conn = c
		for id := range uint16(3) {
			p := packets.Publish{TopicName: "t", QoS: 1, PacketID: id + 1}
			batch.Routed().Internals().Begin(&p, "pub", s, batch)
			*batch.Routed().Internals().Joins = true
			*batch.Routed().Internals().LeaseEpoch = n.Member.Internals().Epoch.Load()
			n.Forwarder.Peer("x").Send(batch, nil)
			c.Internals().JoinRun(batch, id+1)
		}
		if ended {
			n.Member.Internals().Epoch.Add(1)
		}
		batch.Flush()
		require.Equal(t, ended, batch.Internals().LeaseInDoubt)
		require.Empty(t, c.Internals().Out.Len(), "acknowledged before the other node had the messages")
		require.Len(t, n.accept("x", n.takeBatches()), 3)
		want := []byte{}
		for id := uint16(1); id <= 3 && !ended; id++ {
			want = packets.AppendAck(want, packets.TypePubAck, packets.V5, id, packets.Success)
		}
		require.Equal(t, want, c.Internals().Out.Bytes())
	}
}

// slowLog is a Cluster whose log takes a while to accept a command.
type slowLog struct {
	stubCluster
	t       *testing.T
	open    *atomic.Int64 // commands without a result
	decided *atomic.Int64
}

func (l slowLog) ProposeAsync(_ []byte, done func(any, error)) {
	l.open.Add(1)
	time.AfterFunc(15*time.Millisecond, func() {
		l.open.Add(-1)
		l.decided.Add(1)
		if done != nil {
			done(nil, nil)
		}
	})
}

func (l slowLog) Close() error {
	require.Zero(l.t, l.open.Load(), "the others do not know yet what this node has")
	require.NotZero(l.t, l.decided.Load())
	return nil
}

// Guarantees 7 and 10: a node that stops gets a message for a session at the last moment. The node
// leaves the cluster only when the others know of that. Otherwise the sender of a message for a
// shared group could give it to another member as well.
func TestOthersKnowWhatANodeHasBeforeItLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.useCluster(slowLog{n.stub(), t, new(atomic.Int64), new(atomic.Int64)})
		n.markAnnounced()
		m := n.subscriber("m", "$share/g/t")
		makePersistent(m)
		n.Spawn(func() { n.logStore.Run(n.Context()) })
		n.PendingWills().Add()
		stopped := make(chan error)
		go func() { stopped <- n.Stop(t.Context()) }()
		synctest.Wait()
		batch := n.b.NewBatch()
		beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "publisher")
		require.True(t, n.b.DeliverShared(batch, n.b.Groups().Get("$share/g/t")))
		batch.Release()
		n.PendingWills().Done()
		require.NoError(t, <-stopped)
	})
}

// A node restarts after its clock was set back, so that its earlier run has a greater incarnation.
// When it replays the log, it must not take the entries about the earlier run for entries about
// this one.
func TestEarlierRunIsNotThisOne(t *testing.T) {
	n := newBareNode(t).n
	n.Member.Internals().Self.Incarnation = 100
	earlier := membership.Node{
		Name: n.Member.Internals().Self.Name, Incarnation: 200,
		Attributes: map[string]string{membership.AttributeRun: "earlier"},
	}
	n.machine().NodeUp(1, earlier)
	require.False(t, n.IsUp())
	n.setUp(true) // as this run does later
	n.machine().NodeDown(2, earlier, "other")
	require.True(t, n.IsUp())
}
