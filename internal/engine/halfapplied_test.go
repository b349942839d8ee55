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
	for name, handle := range map[string]func(t *testing.T, c *conn, sc *scratch){
		"PUBREC": func(_ *testing.T, c *conn, sc *scratch) { c.handlePubRec(sc, 1, 0) },
		"PUBREL": func(_ *testing.T, c *conn, sc *scratch) { c.handlePubRel(sc, 1) },
		"PUBLISH": func(t *testing.T, c *conn, sc *scratch) {
			require.True(t, c.beginExchange(sc, &packets.Publish{QoS: 2, PacketID: 1}).over)
		},
		"PUBLISH that was routed": func(_ *testing.T, c *conn, sc *scratch) {
			c.answerPublish(sc, ackSlot{id: 1, typ: packets.TypePubRec}, nil)
		},
		"UNSUBSCRIBE": func(t *testing.T, c *conn, _ *scratch) {
			require.Error(t, c.s.flushJournal(t.Context(), DurabilityQuorum))
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			defer n.cancel()
			c := n.awaitingPubRec()
			n.givenUp()
			handle(t, c, &scratch{b: n.b, own: c})
			require.Zero(t, c.out.Len())
		})
	}
}

// awaitingPubRec returns the connection of a persistent session that has sent a message with QoS 2
// and the packet identifier 1.
func (s *sending) awaitingPubRec() *conn {
	m := s.lastingSession("m")
	m.core.Resume(core.Entry{
		Msg: &core.Message{TopicName: "t"}, QoS: 2, Seq: 1, PacketID: 1, State: core.Sent,
	})
	m.core.Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 9})
	c := &conn{b: s.b, s: m, version: packets.V5, limits: m.limits}
	c.out.Pool, m.conn = &s.b.pool, c
	return c
}

// Guarantee 5: the membership of the node has ended, so that nothing is proposed for the session
// any more, but the session is not marked as lost yet. No wait for the journal counts then.
func TestOutdatedSessionAnswersNothing(t *testing.T) {
	for name, begin := range map[string]func(c *conn) (end func() bool){
		"PUBCOMP": func(c *conn) func() bool {
			c.handlePubRel(&scratch{b: c.b, own: c}, 1)
			return func() bool {
				replicationOf(c.s).propose()
				return len(c.acks.waiting()) == 0
			}
		},
		"PUBREL": func(c *conn) func() bool {
			rel := new(heldRel)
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
			c.broken = errGone // so that nothing is written
			isAnswered := begin(c)
			n.memberships.end()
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
			s, r := c.s, n.replication
			c.writing = true // what is sent stays in the outbox
			s.mu.Lock()
			s.core.Hold(true, 1)
			s.core.Push(core.Entry{Msg: &core.Message{TopicName: "t"}, QoS: 2})
			r.drop(s)
			r.dirty = nil
			if outdated {
				n.memberships.end()
			}
			s.send(c, 0)
			s.mu.Unlock()
			r.propose()
			synctest.Wait()
			_, waits := s.core.Unstored()
			require.Equal(t, outdated, waits)
		})
	}
}

// Guarantee 2: a message waits for an adoption, and the node is given up meanwhile. The next heir
// does not have the message, so its publisher gets an error.
func TestWaitForAnAdoptionFailsIfTheNodeIsGivenUp(t *testing.T) {
	for name, wait := range map[string]func(n *sending, a *acceptance){
		"held": func(n *sending, a *acceptance) {
			a.add()
			n.adoptions.hold(heldMessage{
				msg: &core.Message{TopicName: "t", QoS: 1}, lost: 8, wait: a,
			})
		},
		"held for a group": func(n *sending, a *acceptance) {
			sc := n.b.scratch()
			defer sc.release()
			sc.r.begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
			n.adoptions.holdForGroup(sc, "$share/g/t")
			a.include(sc.r.wait)
		},
		"parked": func(n *sending, a *acceptance) {
			n.replication.await(a, DurabilityQuorum)
		},
	} {
		for _, givenUp := range []bool{false, true} {
			t.Run(fmt.Sprint(name, "/", givenUp), func(t *testing.T) {
				n := newSending(t)
				defer n.cancel()
				n.memberships.end() // so that the present one is not the zero value
				n.adoptions.add(&adoption{index: 8})
				a := newAcceptance(nil)
				wait(n, a)
				var results []bool
				a.begin(func(code packets.ReasonCode) { results = append(results, code.IsError()) })
				if givenUp {
					n.memberships.end()
				}
				n.adoptions.queue = nil
				n.replication.unpark()
				n.adoptions.finish()
				n.replication.propose()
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
		n.replication.drop(s)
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
	r, p := &n.rerouting, n.peer("x")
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
	require.False(t, r.steps.TryLock())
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
		batch := appendForward(newBatch(),
			&routing{p: &packets.Publish{TopicName: "t", QoS: 1}, publisher: "p"}, nil)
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
	req := passRequest(0, &passing{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}})
	result := make(chan error, 1)
	n.b.groups.mu.Lock()
	go func() {
		_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
		result <- err
	}()
	awaitCallOf(t, "(*clusterNode).giveToGroup")
	n.up.Store(false)
	n.b.groups.mu.Unlock()
	require.ErrorIs(t, <-result, errGivenUp)
}

// Guarantee 4: a session is inherited, and its adoption has not ended, because the shared store
// failed. The client gets neither a new session, which the adoption would replace, nor a second
// copy of the old one.
func TestConnectIsRefusedWhileItsSessionIsUnread(t *testing.T) {
	for _, cleanStart := range []bool{true, false} {
		n := newSending(t, "x")
		n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 4, Since: 8}
		n.adoptions.add(&adoption{index: 8})
		n.adoptions.reach(8)
		n.adoptions.unread.Store(topics.NewIndex[string]())
		_, err := n.stillHere(t.Context(), "m", cleanStart)
		require.ErrorIs(t, err, errStoreAway)
		_, err = n.stillHere(t.Context(), "another", cleanStart)
		require.NoError(t, err)
		n.cancel()
	}
}

// Guarantee 4: a node that joins again is up a moment before it inherits its own sessions. It
// offers none of them until then.
func TestNoSessionIsOfferedWhileTheNodeJoins(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	n.since.Store(8)
	req := codec.AppendUint(codec.AppendString(request(callOffer), "m"), 4)
	req = codec.AppendUint(codec.AppendBool(req, false), 0)
	_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
	require.ErrorIs(t, err, errNotUp)
	n.adoptions.reach(8)
	_, err = (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
	require.NoError(t, err)
}

// Guarantee 7: while the loss of a node is being applied, a group may seem to have no member. Its
// message is not dropped then.
func TestGroupMessageIsNotDroppedWhileALossIsApplied(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	p := &passing{group: "$share/g/t", msg: &core.Message{TopicName: "t", QoS: 1}}
	n.begun.Store(8)
	done, _ := n.passAround(p)
	require.False(t, done)
	n.adoptions.reach(8)
	done, _ = n.passAround(p)
	require.True(t, done)
}

// Guarantee 7: an adoption waits for a message that is being handed on. Otherwise the message could
// find neither the adopted member nor the adoption, and would be dropped.
func TestAdoptionWaitsForAMessageThatIsHandedOn(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	var handing sync.WaitGroup
	defer handing.Wait()
	n.adoptions.mu.Lock() // so that the message stops before it looks for an adoption
	defer n.adoptions.mu.Unlock()
	e := core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: "$share/g/t"}
	handing.Go(func() {
		n.b.handOn([]core.Entry{e}, func(*core.Entry, bool, packets.ReasonCode) {})
	})
	require.Eventually(t, func() bool { return n.gate.active[0].Load() > 0 },
		5*time.Second, time.Millisecond)
}

// Guarantee 7: a node that comes back adopts its own sessions only when it has applied its return.
// A session that ended before that would be left to an heir that does not exist.
func TestAdoptionWaitsUntilTheNodeHasJoined(t *testing.T) {
	n := newSending(t)
	defer n.cancel()
	n.state.Facts().Owners["m"] = &fsm.Owner{Home: "self", Epoch: 3, Settled: 3}
	n.state.KeepForTest("m").Expiry = 60
	n.rejoin(7, "self")
	begun := n.adoptions.queue[0].begun
	require.NotNil(t, begun)
	<-begun
	require.Equal(t, uint64(7), n.appliedStep())
}
