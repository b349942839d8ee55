package engine

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 1 and 3: a CONNECT moves a session to this node, and times out before the cluster has
// agreed to the move. The move may still be agreed later, and from then on only this node gets the
// session's messages. So the node keeps the session and collects messages for it, until it knows
// the result.
func TestSessionStaysWhereItsMoveMayBeAgreedYet(t *testing.T) {
	for name, tc := range map[string]struct {
		result any
		err    error
		home   string // as all nodes agree afterwards
		stays  bool
	}{
		"agreed":                       {true, nil, "self", true},
		"agreed, as a snapshot says":   {nil, ErrResultUnknown, "self", true},
		"another connection was first": {false, nil, "x", false},
		"it is not known, and not so":  {nil, ErrResultUnknown, "x", false},
		"this node was given up":       {nil, ErrNotReplicated, "x", false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x")
			p := proposals{n.replicator.(idle), new([]proposed)}
			n.replicator = p
			n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "x", Epoch: 9}
			s := n.member("m", "t")
			n.b.sessions.put(s)
			s.expiry, s.phase = 60, phaseCommitting
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			m := fsm.Move{
				Claimed: fsm.Claimed{Epoch: 9, Home: "x"}, ClientID: "m",
				What: fsm.Whole, Expiry: 60,
			}
			require.ErrorIs(t, n.placement.commitMove(ctx, s, m), errMoveTimeout)
			require.Len(t, *p.made, 1)
			n.publishHere("1")
			require.Equal(t, 1, s.queue.Len(), "the session collects until it is known where it is")
			n.state.Facts().Owners["m"] = &fsm.Owner{
				Node: "self", Home: tc.home, Epoch: 9,
				Settled: 9,
			}
			(*p.made)[0].done(tc.result, tc.err)
			n.publishHere("2")
			require.Equal(t, tc.stays, n.b.sessions.get("m") == s)
			if tc.stays {
				require.Equal(t, 2, s.queue.Len())
				require.NotNil(t, s.timer, "it expires, since nobody has it")
				s.stopExpiry()
			}
			n.cancel()
			n.wg.Wait()
		})
	}
}

// Guarantees 4 and 7: a member of a shared group moves to this node, and the log has not decided
// yet whether the move counts. If it does not, for example because the last home was lost, what
// this node has got for the session is void. So the session gets no messages of the group before
// that.
func TestMemberGetsNothingBeforeItsMoveIsDecided(t *testing.T) {
	const group = "$share/g/t"
	n := newSending(t, "x")
	p := proposals{n.replicator.(idle), new([]proposed)}
	n.replicator = p
	n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "x", Epoch: 9}
	s := n.member("m", group)
	n.b.sessions.put(s)
	s.expiry, s.phase = 60, phaseCommitting
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	m := fsm.Move{Claimed: fsm.Claimed{Epoch: 9, Home: "x"}, ClientID: "m", What: fsm.Whole}
	require.ErrorIs(t, n.placement.commitMove(ctx, s, m), errMoveTimeout)
	takes := func() (taken, leaving bool) {
		sc := n.b.newBatch()
		defer sc.release()
		sc.routed.begin(&packets.Publish{TopicName: "t", QoS: 1}, "publisher", nil, sc)
		taken = n.b.deliverShared(sc, n.b.groups.get(group))
		return taken, sc.memberMoving
	}
	taken, leaving := takes()
	require.False(t, taken)
	require.True(t, leaving, "the message waits, or another member gets it")
	n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 9, Settled: 9}
	(*p.made)[0].done(true, nil)
	taken, _ = takes()
	require.True(t, taken)
	s.stopExpiry()
	n.cancel()
	n.wg.Wait()
}

// A client connects twice, and each CONNECT moves its session to this node. The result of the first
// move arrives late. It must not change the session of the second one.
func TestOutcomeOfAnEarlierMoveLeavesALaterSessionAlone(t *testing.T) {
	n := newSending(t, "x")
	n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "x", Epoch: 10}
	earlier, later := n.member("m", "t"), n.member("m", "t")
	n.b.sessions.put(later)
	later.phase = phaseFetching
	held := &core.Origin{PacketID: 7, At: 10}
	h := dedup.Recipient{Kind: dedup.Session, Name: "m"}
	require.True(t, n.state.Delivered.Take("pub", held, h, false))
	m := fsm.Move{
		Claimed: fsm.Claimed{Epoch: 9, Home: "x"}, ClientID: "m", What: fsm.Whole,
		Expiry: 60,
	}
	homes := logPlacement{n.clusterNode}
	require.ErrorIs(t, homes.onMoveResult(earlier, m, false, nil), errSuperseded)
	earlier.phase = phaseMoved
	require.ErrorIs(t, n.placement.commitMove(t.Context(), earlier, m), errSuperseded)
	require.Equal(t, phaseFetching, later.phase)
	require.True(t, n.state.Delivered.Has("pub", held, h))
}

// Guarantee 8: the queue of a session is full, and a message replaces the oldest one while the
// session moves. The client gets the later messages. If its node is then lost, the heir must not
// send the oldest one.
func TestHeirDoesNotSendWhatWasReplacedOnTheWay(t *testing.T) {
	a := newAgreed(t)
	p := proposals{made: new([]proposed)}
	a.n.replicator = p
	a.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "x", Epoch: 9}
	s := a.n.b.newSession("m")
	s.expiry, s.phase, s.lastTransferred = 60, phaseCommitting, 2
	limits := s.limits.core
	limits.QueuedMessages, limits.DropOldest = 2, true
	s.queue.SetLimits(&limits)
	for seq := range uint64(2) {
		e := core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, Seq: seq + 1, QoS: 1}
		a.KeepForTest("m").Add(e)
		s.queue.Resume(e)
	}
	s.queue.Push(core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	m := fsm.Move{
		Claimed: fsm.Claimed{Epoch: 9, Home: "x"}, ClientID: "m", What: fsm.Whole, Expiry: 60,
	}
	require.ErrorIs(t, a.n.placement.commitMove(ctx, s, m), errMoveTimeout)
	moved := (*p.made)[0]
	moved.done(a.Apply(1, "self", moved.cmd), nil)
	s.stopExpiry()
	s.logMeta()
	a.Apply(2, "self", changesNow(s))
	require.Equal(t, []uint64{2, 3}, a.Numbers("m", 9))
}

// publishHere routes a message to the sessions of this node.
func (s *sending) publishHere(payload string) {
	s.t.Helper()
	sc := s.b.newBatch()
	defer sc.release()
	p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte(payload)}
	sc.routed.begin(&p, "publisher", nil, sc)
	sc.match()
	s.b.routeLocal(sc, false)
}

// One message waits for many sessions, and all of them move. It is in memory once, as before, and
// not once for each session.
func TestMovedSessionsShareTheirMessages(t *testing.T) {
	from, to := newAgreed(t), newAgreed(t)
	m := &core.Message{ID: msgID{Origin: 1, Number: 2}, TopicName: "t", QoS: 1}
	var shared []*core.Message
	for _, id := range []string{"a", "b"} {
		e := core.Entry{Msg: m, Seq: 1, QoS: 1}
		to.KeepForTest(id).Add(e)
		left := from.n.b.newSession(id)
		left.queue.Resume(e)
		whole, err := left.encodeTransfer(0, 1)
		require.NoError(t, err)
		r, err := record.Open(whole)
		require.NoError(t, err)
		require.Equal(t, answerSession, r.Byte())
		r.Uint() // the step
		s := to.n.b.newSession(id)
		s.enter(phaseFetching)
		require.NoError(t, to.n.finishFetch(s, r))
		s.queue.Entries(func(e *core.Entry) { shared = append(shared, e.Msg) })
	}
	require.Len(t, shared, 2)
	require.Same(t, m, shared[0])
	require.Same(t, m, shared[1])
}

// Guarantee 4: a move fails because the last home is lost, and this node is the heir. What the node
// has collected behind its proposal must not reach the kept session, which has the same messages
// under other numbers.
func TestChangesBehindAFailedMoveAreVoid(t *testing.T) {
	a := newAgreed(t)
	c := applying{commands: new([][]byte), done: new([]func(any, error))}
	a.n.replicator = c
	a.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 9, Settled: 4}
	a.KeepForTest("m")
	s := a.n.b.newSession("m")
	s.expiry, s.phase, s.epoch = 60, phaseCommitting, 9
	s.setDurable(true)
	s.queue.Push(core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1})
	a.n.logStore.propose()
	require.Positive(t, c.apply(a.n))
	require.Empty(t, a.Numbers("m", 9))
}
