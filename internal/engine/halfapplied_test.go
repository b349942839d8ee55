package engine

import (
	"bytes"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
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
	for name, handle := range map[string]func(t *testing.T, c *conn, sc *batch){
		"PUBREC": func(_ *testing.T, c *conn, sc *batch) { c.handlePubRec(sc, 1, 0) },
		"PUBREL": func(_ *testing.T, c *conn, sc *batch) { c.handlePubRel(sc, 1) },
		"PUBLISH": func(t *testing.T, c *conn, sc *batch) {
			require.True(t, c.beginExchange(sc, &packets.Publish{QoS: 2, PacketID: 1}).over)
		},
		"PUBLISH that was routed": func(_ *testing.T, c *conn, sc *batch) {
			c.ackPublish(sc, ackSlot{id: 1, typ: packets.TypePubRec}, nil)
		},
		"UNSUBSCRIBE": func(t *testing.T, c *conn, _ *batch) {
			require.Error(t, c.s.flushJournal(t.Context(), DurabilityQuorum))
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			n.onEvicted()
			handle(t, c, &batch{b: n.b, conn: c})
			require.Zero(t, c.out.Len())
		})
	}
}

// awaitingPubRec returns the connection of a persistent session that has sent a message with QoS 2
// and the packet identifier 1.
func (s *sending) awaitingPubRec() *conn {
	m := s.lastingSession("m")
	m.queue.Resume(core.Entry{
		Msg: &core.Message{TopicName: "t"}, QoS: 2, Seq: 1, PacketID: 1, State: core.Sent,
	})
	m.queue.Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 9})
	c := &conn{b: s.b, s: m, version: packets.V5, limits: m.limits}
	c.out.Pool, m.conn = &s.b.pool, c
	return c
}

// Guarantee 5: the membership of the node has ended, so that nothing is proposed for the session
// any more, but the session is not marked as lost yet. No wait for the journal counts then.
func TestOutdatedSessionAnswersNothing(t *testing.T) {
	for name, begin := range map[string]func(c *conn) (end func() bool){
		"PUBCOMP": func(c *conn) func() bool {
			c.handlePubRel(&batch{b: c.b, conn: c}, 1)
			return func() bool {
				replicationOf(c.s).propose()
				return len(c.acks.waiting()) == 0
			}
		},
		"PUBREL": func(c *conn) func() bool {
			rel := new(pendingPubRel)
			return func() bool {
				c.s.release(c, rel, packets.Success)
				return rel.ready
			}
		},
		"UNSUBACK": func(c *conn) func() bool {
			return func() bool {
				replicationOf(c.s).propose()
				return c.s.flushJournal(t.Context(), DurabilityQuorum) == nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			c.broken = errConnClosed // so that nothing is written
			isAnswered := begin(c)
			n.terms.end()
			require.False(t, isAnswered())
		})
	}
}

// Guarantee 5: the changes of a session were dropped because the membership has ended, and then a
// wait for them succeeds. The QoS 2 message is not sent, since the heir would send it again.
func TestOutdatedSessionSendsNoUnstoredMessage(t *testing.T) {
	for _, outdated := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newSending(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			s, r := c.s, n.logStore
			c.writing = true // what is sent stays in the outbox
			s.mu.Lock()
			s.queue.Hold(true, 1)
			s.queue.Push(core.Entry{Msg: &core.Message{TopicName: "t"}, QoS: 2})
			r.drop(s)
			r.dirty = nil
			if outdated {
				n.terms.end()
			}
			s.send(c, 0)
			s.mu.Unlock()
			r.propose()
			synctest.Wait()
			_, waits := s.queue.Unstored()
			require.Equal(t, outdated, waits)
		})
	}
}

// Guarantee 2: a message waits for an adoption, and the node is given up meanwhile. The next heir
// does not have the message, so its publisher gets an error.
func TestWaitForAnAdoptionFailsIfTheNodeIsGivenUp(t *testing.T) {
	for name, wait := range map[string]func(n *sending, a *pending){
		"held": func(n *sending, a *pending) {
			a.add()
			n.failovers.hold(heldMessage{
				msg: &core.Message{TopicName: "t", QoS: 1}, failoverIndex: 8, wait: a,
			})
		},
		"held for a group": func(n *sending, a *pending) {
			sc := n.b.newBatch()
			defer sc.release()
			sc.routed.begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
			n.failovers.holdForGroup(sc, "$share/g/t")
			a.include(sc.routed.wait)
		},
		"parked": func(n *sending, a *pending) {
			n.logStore.await(a, DurabilityQuorum)
		},
	} {
		for _, givenUp := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", givenUp), func(t *testing.T) {
				n := newSending(t)
				defer n.cancel()
				n.terms.end() // so that the present one is not the zero value
				n.failovers.add(&failover{index: 8})
				a := newPending(nil)
				wait(n, a)
				var results []bool
				a.then(func(code packets.ReasonCode) { results = append(results, code.IsError()) })
				if givenUp {
					n.terms.end()
				}
				n.failovers.queue = nil
				n.logStore.unpark()
				n.failovers.finish()
				n.logStore.propose()
				require.Equal(t, []bool{givenUp}, results)
			})
		}
	}
}

// Guarantee 7: a session ends while its node is being given up, so it hands on no messages of its
// groups. It must stay in the store then, for the heir.
func TestSessionThatEndsOnARemovedNodeIsNotForgotten(t *testing.T) {
	for _, up := range []bool{true, false} {
		n := newSending(t)
		s := n.lastingSession("m")
		n.logStore.drop(s)
		n.up.Store(up)
		s.mu.Lock()
		s.markEnded()
		s.mu.Unlock()
		require.Equal(t, up, s.changes != nil)
		n.cancel()
	}
}

// Guarantee 8: the next loss holds the queues again. If it began between their release and the end
// of run, it would rely on that run, and the queues would be held for ever.
func TestNoLossBeginsBeforeReroutingHasEnded(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	r, p := &n.forwarder.rerouting, n.forwarder.peer("x")
	var running sync.WaitGroup
	defer running.Wait()
	r.busy = true
	p.mu.Lock()
	running.Go(r.run)
	awaitCallOf(t, "(*rerouting).release")
	r.mu.Lock()
	defer r.mu.Unlock()
	p.mu.Unlock()
	awaitCallOf(t, "(*rerouting).finish")
	require.False(t, r.changing.TryLock())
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
		n := newSending(t, "x")
		s, accepted := n.member("m", "t"), false
		batch := appendForward(newBatchBuffer(),
			&routed{packet: &packets.Publish{TopicName: "t", QoS: 1}, publisher: "p"}, nil)
		var receiving sync.WaitGroup
		s.mu.Lock()
		receiving.Go(func() {
			(*stateMachine)(n.clusterNode).Receive("x", batch, func(error) { accepted = true })
		})
		awaitCallOf(t, "(*session).deliverQueued")
		n.up.Store(up)
		s.mu.Unlock()
		receiving.Wait()
		require.Equal(t, up, accepted)
		n.cancel()
	}
}

// Guarantee 7: the node is given up while it looks for a member of a group. It does not answer that
// there is none, since the sender could drop the message then.
func TestRemovedNodeDoesNotSayThatAGroupHasNoMember(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	req := relayRequest(0, &relay{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}})
	result := make(chan error, 1)
	n.b.groups.mu.Lock()
	go func() {
		_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
		result <- err
	}()
	awaitCallOf(t, "(*clusterNode).giveToGroup")
	n.up.Store(false)
	n.b.groups.mu.Unlock()
	require.ErrorIs(t, <-result, errSentBeforeEviction)
}

// Guarantee 4: a session is inherited, and its adoption has not ended, because the shared store
// failed. The client gets neither a new session, which the adoption would replace, nor a second
// copy of the old one.
func TestConnectIsRefusedWhileItsSessionIsUnread(t *testing.T) {
	for _, cleanStart := range []bool{true, false} {
		n := newSending(t, "x")
		n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 4, Since: 8}
		n.failovers.add(&failover{index: 8})
		n.failovers.advance(8)
		n.failovers.unreadable.Store(topics.NewIndex[string]())
		_, err := n.currentSession(t.Context(), "m", cleanStart)
		require.ErrorIs(t, err, errStoreUnavailable)
		_, err = n.currentSession(t.Context(), "another", cleanStart)
		require.NoError(t, err)
		n.cancel()
	}
}

// Guarantee 4: a node that joins again is up a moment before it inherits its own sessions. It
// offers none of them until then.
func TestNoSessionIsOfferedWhileTheNodeJoins(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	n.joinedAt.Store(8)
	req := codec.AppendUint(codec.AppendString(newRequest(callOffer), "m"), 4)
	req = codec.AppendUint(codec.AppendBool(req, false), 0)
	_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
	require.ErrorIs(t, err, errNotJoined)
	n.failovers.advance(8)
	_, err = (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
	require.NoError(t, err)
}

// Guarantee 7: while the loss of a node is being applied, a group may seem to have no member. Its
// message is not dropped then.
func TestGroupMessageIsNotDroppedWhileALossIsApplied(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	p := &relay{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}}
	n.begunAt.Store(8)
	done, _ := n.tryAllNodes(p)
	require.False(t, done)
	n.failovers.advance(8)
	done, _ = n.tryAllNodes(p)
	require.True(t, done)
}

// Guarantee 7: an adoption waits for a message that is being handed on. Otherwise the message could
// find neither the adopted member nor the adoption, and would be dropped.
func TestAdoptionWaitsForAMessageThatIsHandedOn(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	var handing sync.WaitGroup
	defer handing.Wait()
	n.failovers.mu.Lock() // so that the message stops before it looks for an adoption
	defer n.failovers.mu.Unlock()
	e := core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: "$share/g/t"}
	handing.Go(func() {
		n.b.redeliver([]core.Entry{e}, func(*core.Entry, bool, packets.ReasonCode) {})
	})
	require.Eventually(t, func() bool { return n.routing.active[0].Load() > 0 },
		5*time.Second, time.Millisecond)
}

// Guarantee 7: a node that comes back adopts its own sessions only when it has applied its return.
// A session that ended before that would be left to an heir that does not exist.
func TestAdoptionWaitsUntilTheNodeHasJoined(t *testing.T) {
	n := newSending(t)
	defer n.cancel()
	n.state.Facts().Owners["m"] = &fsm.Owner{Home: "self", Epoch: 3, Settled: 3}
	n.state.KeepForTest("m").Expiry = 60
	n.applyRejoin(7, "self")
	begun := n.failovers.queue[0].begun
	require.NotNil(t, begun)
	<-begun
	require.Equal(t, uint64(7), n.appliedIndex())
}
