package node

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 1 and 3: a CONNECT moves a session to this node, and times out before the cluster has
// committed the move. The move may still be committed later, and from then on only this node gets
// the session's messages. So the node keeps the session and collects messages for it, until it
// knows the result.
func TestSessionStaysWhereItsMoveMayBeCommittedYet(t *testing.T) {
	for name, tc := range map[string]struct {
		result any
		err    error
		owner  string // as all nodes agree afterwards
		stays  bool
	}{
		"agreed":                        {true, nil, "self", true},
		"committed, as a snapshot says": {nil, errs.ErrResultUnknown, "self", true},
		"another connection was first":  {false, nil, "x", false},
		"it is not known, and not so":   {nil, errs.ErrResultUnknown, "x", false},
		"this node was evicted":         {nil, errs.ErrNotReplicated, "x", false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			p := proposalRecorder{n.stub(), new([]proposal)}
			n.useCluster(p)
			n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "x", Epoch: 9}
			s := n.subscriber("m", "t")
			n.register(s)
			setExpiry(s, 60)
			setPhase(s, engine.PhaseCommitting)
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			m := fsm.Move{
				Claimed: fsm.Claimed{Epoch: 9, Owner: "x"}, ClientID: "m",
				What: fsm.Whole, Expiry: 60,
			}
			require.ErrorIs(t, n.placement.commitMove(ctx, s, m), errMoveTimeout)
			require.Len(t, *p.made, 1)
			n.publishHere("1")
			require.Equal(t, 1, s.Queue().Len(), "the session collects until it is known where it is")
			n.State().Facts().Placements["m"] = &fsm.Placement{
				Node: "self", Owner: tc.owner, Epoch: 9,
				MovedEpoch: 9,
			}
			(*p.made)[0].done(tc.result, tc.err)
			n.publishHere("2")
			require.Equal(t, tc.stays, n.b.Sessions().Wake("m") == s)
			if tc.stays {
				require.Equal(t, 2, s.Queue().Len())
				require.NotZero(t, *s.Internals().ExpiresAt, "it expires, since nobody has it")
				stopExpiry(s)
			}
			n.cancelAndWait()
		})
	}
}

// Guarantees 4 and 7: a member of a shared group moves to this node, and the log has not decided
// yet whether the move counts. If it does not, for example because the previous owner failed, what
// this node has got for the session is cancelled. So the session gets no messages of the group
// before that.
func TestMemberGetsNothingBeforeItsMoveIsDecided(t *testing.T) {
	n := newTestNode(t, "x")
	p := proposalRecorder{n.stub(), new([]proposal)}
	n.useCluster(p)
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "x", Epoch: 9}
	s := n.subscriber("m", testGroup)
	n.register(s)
	setExpiry(s, 60)
	setPhase(s, engine.PhaseCommitting)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	m := fsm.Move{Claimed: fsm.Claimed{Epoch: 9, Owner: "x"}, ClientID: "m", What: fsm.Whole}
	require.ErrorIs(t, n.placement.commitMove(ctx, s, m), errMoveTimeout)
	takes := func() (taken, leaving bool) {
		batch := n.b.NewBatch()
		defer batch.Release()
		beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "publisher")
		taken = n.b.DeliverShared(batch, n.b.Groups().Get(testGroup))
		return taken, batch.MemberMoving()
	}
	taken, leaving := takes()
	require.False(t, taken)
	require.True(t, leaving, "the message waits, or another member gets it")
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 9, MovedEpoch: 9}
	(*p.made)[0].done(true, nil)
	taken, _ = takes()
	require.True(t, taken)
	stopExpiry(s)
	n.cancelAndWait()
}

// A client connects twice, and each CONNECT moves its session to this node. The result of the first
// move arrives late. It must not change the session of the second one.
func TestOutcomeOfAnEarlierMoveLeavesALaterSessionAlone(t *testing.T) {
	n := newTestNode(t, "x")
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "x", Epoch: 10}
	earlier, later := n.subscriber("m", "t"), n.subscriber("m", "t")
	n.register(later)
	setPhase(later, engine.PhaseFetching)
	held := &core.Origin{PacketID: 7, At: 10}
	h := dedup.Recipient{Kind: dedup.Session, Name: "m"}
	require.True(t, n.State().Delivered.Take("pub", held, h, false))
	m := fsm.Move{
		Claimed: fsm.Claimed{Epoch: 9, Owner: "x"}, ClientID: "m", What: fsm.Whole,
		Expiry: 60,
	}
	owners := logPlacement{n.clusterNode}
	require.ErrorIs(t, owners.onMoveResult(earlier, m, false, nil), engine.ErrSuperseded)
	setPhase(earlier, engine.PhaseMoved)
	require.ErrorIs(t, n.placement.commitMove(t.Context(), earlier, m), engine.ErrSuperseded)
	require.Equal(t, engine.PhaseFetching, later.Phase())
	require.True(t, n.State().Delivered.Has("pub", held, h))
}

// Guarantee 8: the queue of a session is full, and a message replaces the oldest one while the
// session moves. The client gets the later messages. If its node then fails, the successor must not
// send the oldest one.
func TestSuccessorDoesNotSendWhatWasReplacedOnTheWay(t *testing.T) {
	a := newBareNode(t)
	p := proposalRecorder{made: new([]proposal)}
	a.n.useCluster(p)
	a.Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "x", Epoch: 9}
	s := a.n.newSession("m")
	*s.Internals().Expiry = 60
	*s.Internals().Phase = engine.PhaseCommitting
	*s.Internals().LastTransferred = 2
	limits := s.Internals().Limits.Core
	limits.QueuedMessages = 2
	limits.DropOldest = true
	s.Queue().SetLimits(&limits)
	for seq := range uint64(2) {
		e := core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, Seq: seq + 1, QoS: 1}
		a.StoreForTest("m").Add(e)
		s.Queue().Resume(e)
	}
	s.Queue().Push(core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	m := fsm.Move{
		Claimed: fsm.Claimed{Epoch: 9, Owner: "x"}, ClientID: "m", What: fsm.Whole, Expiry: 60,
	}
	require.ErrorIs(t, a.n.placement.commitMove(ctx, s, m), errMoveTimeout)
	moved := (*p.made)[0]
	moved.done(a.Apply(1, "self", moved.cmd), nil)
	stopExpiry(s)
	s.LogMeta()
	a.Apply(2, "self", changesNow(s))
	require.Equal(t, []uint64{2, 3}, a.Numbers("m", 9, fsm.Range{}))
}

// One message waits for many sessions, and all of them move. It is in memory once, as before, and
// not once for each session.
func TestMovedSessionsShareTheirMessages(t *testing.T) {
	from, to := newBareNode(t), newBareNode(t)
	m := &core.Message{ID: engine.MsgID{Origin: 1, Number: 2}, TopicName: "t", QoS: 1}
	var shared []*core.Message
	for _, id := range []string{"a", "b"} {
		e := core.Entry{Msg: m, Seq: 1, QoS: 1}
		to.StoreForTest(id).Add(e)
		left := from.n.newSession(id)
		left.Queue().Resume(e)
		r := transferOf(t, left, 0, 1)
		s := to.n.newSession(id)
		enterPhase(s, engine.PhaseFetching)
		require.NoError(t, to.n.FinishFetch(s, r))
		s.Queue().Entries(func(e *core.Entry) { shared = append(shared, e.Msg) })
	}
	require.Len(t, shared, 2)
	require.Same(t, m, shared[0])
	require.Same(t, m, shared[1])
}

// Guarantee 4: a move fails because the previous owner fails, and this node is the successor. What
// the node has collected behind its proposal must not reach the stored session, which has the same
// messages under other numbers.
func TestChangesBehindAFailedMoveAreCancelled(t *testing.T) {
	a := newBareNode(t)
	c := deferredCluster{commands: new([][]byte), done: new([]func(any, error))}
	a.n.useCluster(c)
	a.Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 9, MovedEpoch: 4}
	a.StoreForTest("m")
	s := a.n.newSession("m")
	*s.Internals().Expiry = 60
	*s.Internals().Phase = engine.PhaseCommitting
	*s.Internals().Epoch = 9
	s.Internals().SetDurable(true)
	s.Queue().Push(core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1})
	a.n.proposeChanges()
	require.Positive(t, c.apply(a.n))
	require.Empty(t, a.Numbers("m", 9, fsm.Range{}))
}

// Guarantee 4: a session moves to this node, and the nodes share a store. A QoS 2 message has
// arrived here during the move. The client must not get it before the store has it: if this node
// fails now, the successor does not find it in the store, and the client gets it again.
func TestWhatArrivedDuringAMoveIsStoredBeforeItIsSent(t *testing.T) {
	n := newTestNode(t)
	useStore(n.clusterNode, new(acceptingStore))
	m := n.newSession("m")
	setExpiry(m, 60)
	beginMove(m)
	enterPhase(m, engine.PhaseCommitting)
	msg := &core.Message{TopicName: "t", QoS: 2}
	m.Queue().Resume(core.Entry{Msg: msg, QoS: 2})
	m.Queue().Hold(true, m.Queue().Last())
	m.Queue().Push(core.Entry{Msg: msg, QoS: 2})
	owner := &fsm.Placement{Node: "self", Owner: "self", Epoch: 4, MovedEpoch: 4}
	m.Place().MoveIn(owner, 4)
	n.connect(m)
	lockSession(m)
	defer unlockSession(m)
	m.Internals().SendQueued(n.b.Nano())
	var states []core.State
	m.Queue().Entries(func(e *core.Entry) { states = append(states, e.State) })
	require.Equal(t, []core.State{core.Sent, core.Queued}, states)
}
