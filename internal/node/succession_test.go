package node

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// becomeHeir makes the node the heir of the session "m", and creates the session.
func (s *sending) becomeHeir() *engine.Session {
	s.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
	return s.RestoreSession(&engine.FailoverSession{ClientID: "m", Stored: &fsm.Session{Expiry: 60}})
}

// Guarantee 5: the home of a moving session gets a QoS 2 message, hands the session over, and is
// lost before the replicated log has the message. The node to which the session was moving is the
// heir. The inherited session lacks the message, so it must take it when the sender gives it to the
// heir, and only then. See TestChaos with the seed 1798329676326103.
func TestInheritedSessionHasNothingOfAFailedMove(t *testing.T) {
	o, to := &core.Origin{PacketID: 7, At: 3}, dedup.Recipient{Kind: dedup.Session, Name: "m"}
	for _, order := range []string{
		"install discard inherit reroute",
		"install inherit discard reroute",
		"install inherit reroute discard",
		"inherit install discard reroute",
		"inherit install reroute discard",
		"inherit reroute install discard",
		"install end inherit discard reroute",
	} {
		t.Run(order, func(t *testing.T) {
			m := newMoving(t)
			defer (*m.here.Member.Internals().Cancel)()
			m.here.b.Sessions().Internals().Put(m.s)
			m.home.State().Delivered.Take("p", o, to, false)
			m.handOver()
			whole, err := record.Open(m.whole)
			require.NoError(t, err)
			whole.Byte()
			whole.Uint()
			delivered := &m.here.State().Delivered
			steps := map[string]func(){
				"install": func() { _ = m.here.FinishFetch(m.s, whole) },
				"discard": func() { m.here.DiscardFetched(m.s) },
				"end":     m.s.End,
				"inherit": func() { m.here.becomeHeir() },
				"reroute": func() { require.True(t, delivered.Take("p", o, to, true), "lost") },
			}
			for step := range strings.FieldsSeq(order) {
				steps[step]()
			}
			require.False(t, delivered.Take("p", o, to, true), "taken twice")
		})
	}
}

// emptyOffer is the answer to CallOffer for a session without subscriptions.
func emptyOffer() *codec.Reader {
	return codec.NewReader(codec.AppendUint(codec.AppendUint(nil, 60), 0))
}

// Guarantee 5: the offer of a session is handled only after this node has inherited the session.
// The inherited one may have messages by then, so it stays.
func TestMoveDoesNotReplaceAnInheritedSession(t *testing.T) {
	n := newSending(t, "x")
	defer (*n.Member.Internals().Cancel)()
	heir := n.becomeHeir()
	s, _, err := n.BeginFetch("m", emptyOffer())
	require.ErrorIs(t, err, engine.ErrRetryMove)
	n.DiscardFetched(s)
	require.Same(t, heir, n.b.Sessions().Get("m"))
	require.Equal(t, engine.PhaseRestoring, heir.Phase())
}

// Guarantee 4: a second move of a session has nothing of the first one, which has failed.
func TestArrivingSessionHasNothingOfAFailedMove(t *testing.T) {
	m := newMoving(t)
	defer (*m.here.Member.Internals().Cancel)()
	m.repeat(5)
	m.here.DiscardFetched(m.s)
	_, _, err := m.here.BeginFetch("m", emptyOffer())
	require.NoError(t, err)
	require.False(t, m.here.State().Delivered.Has("p", &core.Origin{PacketID: 7, At: 6, Again: 6},
		dedup.Recipient{Kind: dedup.Session, Name: "m"}))
}

// Guarantee 5: a move puts its session in place while the node is creating the inherited one.
func TestInheritedSessionReplacesOneThatArrivesMeanwhile(t *testing.T) {
	for other, stays := range map[engine.Phase]bool{
		engine.PhaseFetching: false, engine.PhaseMoved: false, engine.PhaseOwned: true,
	} {
		t.Run(other.String(), func(t *testing.T) {
			n := newSending(t, "x")
			defer (*n.Member.Internals().Cancel)()
			first, heir := n.b.Internals().NewSession("m"), n.b.Internals().NewSession("m")
			*first.Internals().Phase, *heir.Internals().Phase = other, engine.PhaseRestoring
			n.b.Sessions().Internals().Put(first)
			n.Cluster.Internals().PutRestored(nil, heir)
			require.Equal(t, stays, n.b.Sessions().Get("m") == first)
			require.Equal(t, stays, first.Phase().Internals().Lives())
			require.Equal(t, !stays, n.b.Sessions().Get("m") == heir)
			require.Equal(t, !stays, heir.Phase().Internals().Lives())
		})
	}
}

// Guarantee 5: the replicated state names this node as the heir a moment before the adoption is
// queued. A CONNECT must wait for the adoption even then. Otherwise the adoption would bring back a
// session that the client has discarded, or the CONNECT would replace the adopted session.
func TestConnectDoesNotOvertakeTheAdoption(t *testing.T) {
	for _, cleanStart := range []bool{true, false} {
		n := newSending(t, "x")
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 4, FailoverIndex: 8}
		n.b.Sessions().Internals().Put(n.b.Internals().NewSession("m")) // what is left of the move
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // so that every wait is an error
		_, err := n.currentSession(ctx, "m", cleanStart)
		require.ErrorIs(t, err, context.Canceled)
		n.failovers.advance(8)
		_, err = n.currentSession(ctx, "m", cleanStart)
		require.NoError(t, err)
		(*n.Member.Internals().Cancel)()
	}
}

// Guarantee 5: the node becomes the heir while a move removes what is left of an earlier one. The
// moving session must not begin to collect then.
func TestMoveNoticesAnInheritanceThatBeginsMeanwhile(t *testing.T) {
	n := newSending(t, "x")
	defer (*n.Member.Internals().Cancel)()
	old, result := n.b.Internals().NewSession("m"), make(chan error, 1)
	n.b.Sessions().Internals().Put(old)
	old.Internals().Mu.Lock()
	go func() { result <- n.Cluster.Internals().PutArriving(n.b.Internals().NewSession("m")) }()
	awaitCallOf(t, "(*Session).Abandon")
	n.State().Enter("y", fsm.Member{}) // locks the State, which Facts does not
	n.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self"}
	old.Internals().Mu.Unlock()
	require.ErrorIs(t, <-result, engine.ErrRetryMove)
}

// Guarantee 5: a moving session was replaced before it could forget the earlier deliveries. They
// are those of the inherited session by now.
func TestReplacedSessionForgetsNoDeliveries(t *testing.T) {
	o, to := &core.Origin{PacketID: 7, At: 3}, dedup.Recipient{Kind: dedup.Session, Name: "m"}
	n := newSending(t, "x")
	defer (*n.Member.Internals().Cancel)()
	replaced := n.b.Internals().NewSession("m")
	n.b.Sessions().Internals().Put(replaced)
	n.becomeHeir()
	n.State().Delivered.Take("p", o, to, true)
	replaced.Internals().ForgetEarlierDeliveries()
	require.True(t, n.State().Delivered.Has("p", o, to))
}
