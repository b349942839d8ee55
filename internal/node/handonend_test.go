package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a member's session ends, x does not accept its message for a long time, and the
// client connects again. The new session would replace the record that has the only stored copy of
// the message. So the client is refused until x has accepted the message.
func TestNewSessionWaitsUntilTheGroupHasWhatTheLastOneLeft(t *testing.T) {
	connects := map[string]func(context.Context, *sending) error{
		"to another node": func(ctx context.Context, n *sending) error {
			_, err := n.offer(ctx, "m", 4, true, false)
			return err
		},
		"to this node": func(ctx context.Context, n *sending) error {
			old, err := n.currentSession(ctx, "m", true)
			if err == nil {
				_, _, err = n.b.Internals().TakeSession(ctx, "m", fsm.Creator{}, old, true)
			}
			return err
		},
		"while the session ends": func(ctx context.Context, n *sending) error {
			_, _, err := n.b.Internals().TakeSession(ctx, "m", fsm.Creator{}, n.b.Sessions().Get("m"), true)
			return err
		},
	}
	for where, connect := range connects {
		for how, ended := range map[string]bool{"has ended": true, "clean start": false} {
			t.Run(where+"/"+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { connectWhileHandingOn(t, ended, connect) })
			})
		}
	}
}

func connectWhileHandingOn(t *testing.T, ended bool,
	connect func(context.Context, *sending) error,
) {
	n := newSending(t, "x")
	defer n.Member.Internals().Wg.Wait()
	defer (*n.Member.Internals().Cancel)()
	m := n.keptMember(fsm.Members{All: 1, Online: 1})
	n.b.Sessions().Internals().Put(m)
	if ended {
		m.End()
	}
	n.State().Facts().Placements["m"].Epoch = 4
	attempt := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 3*engine.RedeliverTimeout)
		defer cancel()
		return connect(ctx, n)
	}
	isStored := func() bool {
		n.logStore.Internals().Propose()
		return n.State().Facts().Sessions["m"] != nil
	}

	err := attempt()
	time.Sleep(time.Minute)
	require.True(t, isStored(), "if this node is lost now, nobody has the message")
	require.ErrorIs(t, err, engine.ErrStillEnding)
	require.Same(t, m, n.b.Sessions().Get("m"))

	sent := n.take()
	require.Len(t, sent, 1)
	sent[0].done(nil)
	synctest.Wait()
	require.False(t, isStored())
	require.NoError(t, attempt())
}

// Guarantee 7: a session ends before the replicated log has got its latest changes, which replace
// all of it. The log must still have the message that x has not accepted.
func TestEndedSessionIsStoredWholeWhileItsMessagesAreLent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		m := n.keptMember(fsm.Members{All: 1, Online: 1})
		*m.Internals().Expiry = 0 // as the CONNECT of a client does that resumes the session for the last time
		m.Internals().StoreOnConnect()
		m.End()
		n.logStore.Internals().Propose()
		stored := n.State().Facts().Sessions["m"]
		require.NotNil(t, stored)
		require.Len(t, stored.Entries, 1)
	})
}

// The cluster removes this node just after a session has ended, and the node joins again. The
// session is now its heir's, so its client must not wait for this node any longer.
func TestEndOfASessionIsCompleteWhenItsNodeWasRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		n.finishChange(4)
		m := n.keptMember(fsm.Members{All: 1, Online: 1})
		m.Internals().Mu.Lock()
		cleanUp := m.Internals().MarkEnded()
		m.Internals().Mu.Unlock()
		n.State().Leave(5, "self")
		n.State().Enter("self", fsm.Member{Since: 6})
		n.finishChange(6)
		cleanUp()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, m.AwaitCleared(ctx))
	})
}

// Guarantee 7: the replicated log refuses the last changes of a session that has ended, and x has
// not accepted its message. The changes are proposed again.
func TestRefusedChangesOfAnEndedSessionAreRepeated(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *sending, c rejecting) {
		m := n.lastingSession("m")
		m.Internals().Mu.Lock()
		m.Internals().Enter(engine.PhaseEnded)
		m.Internals().Mu.Unlock()
		n.replicate()
		c.err.Store(nil)
		time.Sleep(2 * engine.StoreRetryInterval)
		require.Equal(t, int32(1), c.accepted.Load())
	})
}

// The heir of a removed node has the sessions that had ended there, and may have deleted them.
func TestRemovedNodeDoesNotWriteAnEndedSessionAgain(t *testing.T) {
	n := keeping(t, new(emptyStore), 0)
	s := n.b.Internals().NewSession("m")
	*s.Internals().Phase, *s.Internals().Durable = engine.PhaseEnded, true
	n.b.Sessions().Internals().Put(s)
	n.Member.Internals().Terms.Internals().End()
	_, err := n.RewriteSessions(t.Context())
	require.NoError(t, err)
	require.Empty(t, n.SharedWriter().Writer.Internals().Units)
}

// Many messages of an ended session were refused, and its client has returned. They are sent again
// without waiting for each other, so that the client waits for one round trip only.
func TestLeftMessagesAreRepeatedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		m := n.keptMember(fsm.Members{All: 1, Online: 1})
		for i := range uint64(100) {
			msg := &core.Message{TopicName: "t", QoS: 1, ID: engine.MsgID{Number: i + 1}}
			m.Queue().Push(core.Entry{Msg: msg, QoS: 1, Share: refusedGroup})
		}
		m.End()
		n.State().Facts().Placements["m"].Epoch = 4
		for _, err := range []error{&errs.Error{ReasonCode: packets.ServerUnavailable}, nil} {
			for sent := n.take(); len(sent) > 0; sent = n.take() {
				for _, batch := range sent {
					batch.done(err)
				}
				synctest.Wait()
			}
			time.Sleep(2 * kv.RetryInterval)
		}
		require.Zero(t, m.Queue().Reserved())
	})
}

// A batch has one result. A message whose client waits must not fail with one that waits for room.
func TestMessageThatMayBeDroppedHasABatchOfItsOwnKind(t *testing.T) {
	n := newSending(t, "x")
	sc := n.b.NewBatch()
	for _, mayDrop := range []bool{false, true} {
		n.b.Internals().PrepareRedelivery(sc, &core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}}, nil)
		*sc.Routed().Internals().GroupsOnly, *sc.Routed().Internals().MayDrop = true, mayDrop
		n.Forwarder.Peer("x").Send(sc, []string{refusedGroup})
	}
	sc.Release()
	require.Len(t, n.take(), 2)
}
