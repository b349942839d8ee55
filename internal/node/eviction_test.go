package node

import (
	"bytes"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A goroutine may be suspended between any two statements while another one applies the loss of a
// node, or completes an adoption. These tests set up what the goroutine finds when it continues.

// Guarantee 5: the node was given up, and the connection has not noticed its kick yet. The heir
// knows nothing of what the client sends now. After a PUBREL, the client would get the message
// again as a new one [MQTT-4.3.3-6]. After a PUBCOMP, the heir would take the client's next message
// with that packet identifier for a repetition.
func TestLostSessionAnswersNothing(t *testing.T) {
	for name, handle := range map[string]func(t *testing.T, c *engine.Conn, sc *engine.Batch){
		"PUBREC": func(_ *testing.T, c *engine.Conn, sc *engine.Batch) { c.Internals().HandlePubRec(sc, 1, 0) },
		"PUBREL": func(_ *testing.T, c *engine.Conn, sc *engine.Batch) { c.Internals().HandlePubRel(sc, 1) },
		"PUBLISH": func(t *testing.T, c *engine.Conn, sc *engine.Batch) {
			require.True(t, c.Internals().BeginExchange(sc, &packets.Publish{QoS: 2, PacketID: 1}).Internals().Over)
		},
		"PUBLISH that was routed": func(_ *testing.T, c *engine.Conn, sc *engine.Batch) {
			c.Internals().AckPublish(sc, engine.AckSlot{ID: 1, Type: packets.TypePubRec}, nil)
		},
		"UNSUBSCRIBE": func(t *testing.T, c *engine.Conn, _ *engine.Batch) {
			require.Error(t, (*c.Internals().S).Internals().FlushJournal(t.Context(), ack.DurabilityQuorum))
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			defer (*n.Member.Internals().Cancel)()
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
	c.Internals().Out.Pool, *m.Internals().Conn = &*s.b.Internals().Pool, c
	return c
}

// Guarantee 5: the membership of the node has ended, so that nothing is proposed for the session
// any more, but the session is not marked as lost yet. No wait for the journal counts then.
func TestOutdatedSessionAnswersNothing(t *testing.T) {
	for name, begin := range map[string]func(c *engine.Conn) (end func() bool){
		"PUBCOMP": func(c *engine.Conn) func() bool {
			c.Internals().HandlePubRel(engine.BatchFixture{B: c.Internals().B, Conn: c}.Build(), 1)
			return func() bool {
				replicationOf(*c.Internals().S).Internals().Propose()
				return len(c.Internals().Acks.Internals().Waiting()) == 0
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
			defer (*n.Member.Internals().Cancel)()
			c := n.awaitingPubRec()
			*c.Internals().Broken = engine.ErrConnClosed // so that nothing is written
			isAnswered := begin(c)
			n.Member.Internals().Terms.Internals().End()
			require.False(t, isAnswered())
		})
	}
}

// Guarantee 5: the changes of a session were dropped because the membership has ended, and then a
// wait for them succeeds. The QoS 2 message is not sent, since the heir would send it again.
func TestOutdatedSessionSendsNoUnstoredMessage(t *testing.T) {
	for _, outdated := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t)
			defer (*n.Member.Internals().Cancel)()
			c := n.awaitingPubRec()
			s, r := *c.Internals().S, n.logStore
			*c.Internals().Writing = true // what is sent stays in the outbox
			s.Internals().Mu.Lock()
			s.Queue().Hold(true, 1)
			s.Queue().Push(core.Entry{Msg: &core.Message{TopicName: "t"}, QoS: 2})
			r.Drop(s)
			*r.Internals().Dirty = nil
			if outdated {
				n.Member.Internals().Terms.Internals().End()
			}
			s.Internals().Send(c, 0)
			s.Internals().Mu.Unlock()
			r.Internals().Propose()
			synctest.Wait()
			_, waits := s.Queue().Unstored()
			require.Equal(t, outdated, waits)
		})
	}
}

// Guarantee 2: a message waits for an adoption, and the node is given up meanwhile. The next heir
// does not have the message, so its publisher gets an error.
func TestWaitForAnAdoptionFailsIfTheNodeIsGivenUp(t *testing.T) {
	for name, wait := range map[string]func(n *testNode, a *ack.Pending){
		"held": func(n *testNode, a *ack.Pending) {
			a.Add()
			n.failovers.hold(heldMessage{
				msg: &core.Message{TopicName: "t", QoS: 1}, failoverIndex: 8, wait: a,
			})
		},
		"held for a group": func(n *testNode, a *ack.Pending) {
			sc := n.b.NewBatch()
			defer sc.Release()
			sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
			n.failovers.holdForGroup(sc, "$share/g/t")
			a.Include(sc.Routed().Wait())
		},
		"parked": func(n *testNode, a *ack.Pending) {
			n.logStore.Await(a, ack.DurabilityQuorum)
		},
	} {
		for _, givenUp := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", givenUp), func(t *testing.T) {
				n := newTestNode(t)
				defer (*n.Member.Internals().Cancel)()
				n.Member.Internals().Terms.Internals().End() // so that the present one is not the zero value
				n.failovers.add(&failover{index: 8})
				a := ack.NewPending(nil)
				wait(n, a)
				var results []bool
				a.Then(func(code packets.ReasonCode) { results = append(results, code.IsError()) })
				if givenUp {
					n.Member.Internals().Terms.Internals().End()
				}
				n.failovers.queue = nil
				n.logStore.Unpark()
				n.failovers.finish()
				n.logStore.Internals().Propose()
				require.Equal(t, []bool{givenUp}, results)
			})
		}
	}
}

// Guarantee 7: a session ends while its node is being given up, so it hands on no messages of its
// groups. It must stay in the store then, for the heir.
func TestSessionThatEndsOnARemovedNodeIsNotForgotten(t *testing.T) {
	for _, up := range []bool{true, false} {
		n := newTestNode(t)
		s := n.persistentSession("m")
		n.logStore.Drop(s)
		n.Member.Internals().Up.Store(up)
		s.Internals().Mu.Lock()
		s.Internals().MarkEnded()
		s.Internals().Mu.Unlock()
		require.Equal(t, up, s.Changes() != nil)
		(*n.Member.Internals().Cancel)()
	}
}

// Guarantee 8: the next loss holds the queues again. If it began between their release and the end
// of run, it would rely on that run, and the queues would be held for ever.
func TestNoLossBeginsBeforeReroutingHasEnded(t *testing.T) {
	n := newTestNode(t, "x")
	defer (*n.Member.Internals().Cancel)()
	r, p := &*n.Forwarder.Internals().Rerouting, n.Forwarder.Peer("x")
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

// awaitCallOf returns when a goroutine is in a function, where the test holds it up with a mutex.
func awaitCallOf(t *testing.T, function string) {
	t.Helper()
	stacks := make([]byte, 4<<20)
	require.Eventually(t, func() bool {
		return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte(function+"("))
	}, time.Minute, time.Millisecond)
}

// Guarantee 2: the node is given up while it receives a batch. It does not accept the batch, so the
// sender gives the messages to the heirs.
func TestBatchIsNotAcceptedIfTheNodeIsGivenUpMeanwhile(t *testing.T) {
	for _, up := range []bool{true, false} {
		n := newTestNode(t, "x")
		s, accepted := n.subscriber("m", "t"), false
		batch := engine.AppendForward(forward.NewBatchBuffer(),
			engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p"}.Build(), nil)
		var receiving sync.WaitGroup
		s.Internals().Mu.Lock()
		receiving.Go(func() {
			(*stateMachine)(n.clusterNode).Receive("x", batch, func(error) { accepted = true })
		})
		awaitCallOf(t, "(*Session).deliverQueued")
		n.Member.Internals().Up.Store(up)
		s.Internals().Mu.Unlock()
		receiving.Wait()
		require.Equal(t, up, accepted)
		(*n.Member.Internals().Cancel)()
	}
}

// Guarantee 7: the node is given up while it looks for a member of a group. It does not answer that
// there is none, since the sender could drop the message then.
func TestRemovedNodeDoesNotSayThatAGroupHasNoMember(t *testing.T) {
	n := newTestNode(t, "x")
	defer (*n.Member.Internals().Cancel)()
	req := relayRequest(0, &relay{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}})
	result := make(chan error, 1)
	n.b.Groups().Internals().Mu.Lock()
	go func() {
		_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
		result <- err
	}()
	awaitCallOf(t, "(*clusterNode).deliverRelayed")
	n.Member.Internals().Up.Store(false)
	n.b.Groups().Internals().Mu.Unlock()
	require.ErrorIs(t, <-result, membership.ErrSentBeforeEviction)
}

// Guarantee 4: a session is inherited, and its adoption has not ended, because the shared store
// failed. The client gets neither a new session, which the adoption would replace, nor a second
// copy of the old one.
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
		(*n.Member.Internals().Cancel)()
	}
}

// Guarantee 4: a node that joins again is up a moment before it inherits its own sessions. It
// offers none of them until then.
func TestNoSessionIsOfferedWhileTheNodeJoins(t *testing.T) {
	n := newTestNode(t, "x")
	defer (*n.Member.Internals().Cancel)()
	n.Member.Internals().JoinedAt.Store(8)
	req := codec.AppendUint(codec.AppendString(membership.NewRequest(membership.CallOffer), "m"), 4)
	req = codec.AppendUint(codec.AppendBool(req, false), 0)
	_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
	require.ErrorIs(t, err, membership.ErrNotJoined)
	n.failovers.advance(8)
	_, err = (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
	require.NoError(t, err)
}

// Guarantee 7: while the loss of a node is being applied, a group may seem to have no member. Its
// message is not dropped then.
func TestGroupMessageIsNotDroppedWhileALossIsApplied(t *testing.T) {
	n := newTestNode(t, "x")
	defer (*n.Member.Internals().Cancel)()
	p := &relay{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}}
	n.Member.Internals().BegunAt.Store(8)
	done, _ := n.tryAllNodes(p)
	require.False(t, done)
	n.failovers.advance(8)
	done, _ = n.tryAllNodes(p)
	require.True(t, done)
}

// Guarantee 7: an adoption waits for a message that is being handed on. Otherwise the message could
// find neither the adopted member nor the adoption, and would be dropped.
func TestAdoptionWaitsForAMessageThatIsHandedOn(t *testing.T) {
	n := newTestNode(t, "x")
	defer (*n.Member.Internals().Cancel)()
	var handing sync.WaitGroup
	defer handing.Wait()
	n.failovers.mu.Lock() // so that the message stops before it looks for an adoption
	defer n.failovers.mu.Unlock()
	e := core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: "$share/g/t"}
	handing.Go(func() {
		n.b.Internals().Redeliver([]core.Entry{e}, func(*core.Entry, bool, packets.ReasonCode) {})
	})
	require.Eventually(t, func() bool { return n.Routing().Active() > 0 },
		5*time.Second, time.Millisecond)
}

// Guarantee 7: a node that comes back adopts its own sessions only when it has applied its return.
// A session that ended before that would be left to an heir that does not exist.
func TestAdoptionWaitsUntilTheNodeHasJoined(t *testing.T) {
	n := newTestNode(t)
	defer (*n.Member.Internals().Cancel)()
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
// Nodes that have not applied the loss still send messages here, and no session may get them before
// the lease is back. See TestChaosWithSharedStore with the seed 1798265113407604.
func TestNodeWithoutALeaseDeliversNothingFromOtherNodes(t *testing.T) {
	const group = "$share/g/t"
	id := engine.MsgID{Origin: 4, Number: 2}
	arrivals := map[string]func(sm *stateMachine, accepted func(error)){
		"forwarded": func(sm *stateMachine, accepted func(error)) {
			r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: id, Publisher: "p"}.Build()
			sm.Receive("y", engine.AppendForward(forward.NewBatchBuffer(), r, []string{group}), accepted)
		},
		"passed on": func(sm *stateMachine, accepted func(error)) {
			p := &relay{group: group, msg: &core.Message{ID: id, TopicName: "t", QoS: 1}}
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
		"node is given up": {func(sm *stateMachine, _ *atomic.Bool) {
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
					defer n.Member.Internals().Wg.Wait()
					defer (*n.Member.Internals().Cancel)()
					m, sm := n.subscriber("m", group), (*stateMachine)(n.clusterNode)
					var lease, returned atomic.Bool
					var answers atomic.Int32
					*n.Member.Internals().Replicator = leaseSwitch{n.Replicator(), &lease}
					go func() {
						arrive(sm, func(error) { answers.Add(1) })
						returned.Store(true)
					}()
					time.Sleep(time.Minute)
					require.Zero(t, m.LastSeq(), "the session got the message without a lease")
					require.Zero(t, answers.Load())

					ending.happen(sm, &lease)
					synctest.Wait()
					require.True(t, returned.Load())
					require.EqualValues(t, ending.delivered, m.LastSeq())
					require.EqualValues(t, ending.delivered, answers.Load())
				})
			})
		}
	}
}

// Guarantee 8: a node without a lease refuses a message, and may have a lease again a moment later.
// It ends the connection and does not answer. If it accepted the next message, and the connection
// ended before the client had heard of the refusal, subscribers would get the refused message after
// that one. See TestChaosOnDisk with the seed 1798110101437779.
func TestNodeWithoutALeaseEndsConnectionsThatPublish(t *testing.T) {
	for _, version := range []packets.Version{packets.V311, packets.V5} {
		for _, qos := range []packets.QoS{1, 2} {
			n := newTestNode(t)
			s := n.subscriber("pub", "t")
			c := engine.ConnFixture{B: n.b, S: s, Version: version, Limits: s.Internals().Limits}.Build()
			*s.Internals().Conn = c
			sc := n.b.NewBatch()
			*sc.Internals().Reason = membership.ReasonNotServing
			end, goesOn := c.Internals().RefusedPublish(sc, &packets.Publish{QoS: qos, PacketID: 7},
				packets.ServerUnavailable)
			require.False(t, goesOn, "MQTT %v, QoS %d", version, qos)
			require.Equal(t, packets.ServerUnavailable, end.Internals().Code)
			require.ErrorIs(t, end.Internals().Err, errs.ErrNotServing)
		}
	}
}

// TestNoAcknowledgementIfTheLeaseMayHaveEnded routes three messages to another node, which accepts
// them. If this node may have lost its lease before that, there may be subscribers that it did not
// know, and the client gets no acknowledgement.
func TestNoAcknowledgementIfTheLeaseMayHaveEnded(t *testing.T) {
	for _, ended := range []bool{false, true} {
		n := newTestNode(t, "x")
		n.Member.Internals().Announced.Store(true)
		s := n.subscriber("pub", "t")
		n.connect(s)
		c := *s.Internals().Conn
		*c.Internals().S, *c.Internals().Version = s, packets.V5
		sc := n.b.NewBatch()
		*sc.Internals().Conn = c
		for id := range uint16(3) {
			p := packets.Publish{TopicName: "t", QoS: 1, PacketID: id + 1}
			sc.Routed().Internals().Begin(&p, "pub", s, sc)
			*sc.Routed().Internals().Joins, *sc.Routed().Internals().LeaseEpoch = true, n.Member.Internals().Epoch.Load()
			n.Forwarder.Peer("x").Send(sc, nil)
			c.Internals().JoinRun(sc, id+1)
		}
		if ended {
			n.Member.Internals().Epoch.Add(1)
		}
		sc.Flush()
		require.Equal(t, ended, sc.Internals().LeaseInDoubt)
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
		*n.Member.Internals().Replicator = slowLog{n.Replicator().(stubCluster), t, new(atomic.Int64), new(atomic.Int64)}
		n.Member.Internals().Announced.Store(true)
		m := n.subscriber("m", "$share/g/t")
		*m.Internals().Expiry = 60
		m.Internals().SetDurable(true)
		n.Spawn(func() { n.logStore.Run(n.Context()) })
		n.PendingWills().Add()
		stopped := make(chan error)
		go func() { stopped <- n.Stop(t.Context()) }()
		synctest.Wait()
		sc := n.b.NewBatch()
		sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 1}, "publisher", nil, sc)
		require.True(t, n.b.DeliverShared(sc, n.b.Groups().Get("$share/g/t")))
		sc.Release()
		n.PendingWills().Done()
		require.NoError(t, <-stopped)
	})
}
