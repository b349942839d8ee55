package engine

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// becomeHeir makes the node the heir of the session "m", and creates the session.
func (s *sending) becomeHeir() *session {
	s.state.Facts().Owners["m"] = &fsm.Owner{Home: "self", Epoch: 3, Settled: 3}
	return s.restoreSession(&failoverSession{ClientID: "m", Kept: &fsm.Session{Expiry: 60}})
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
			defer m.here.cancel()
			m.here.b.sessions.put(m.s)
			m.home.state.Delivered.Take("p", o, to, false)
			m.handOver()
			whole, err := record.Open(m.whole)
			require.NoError(t, err)
			whole.Byte()
			whole.Uint()
			delivered := &m.here.state.Delivered
			steps := map[string]func(){
				"install": func() { _ = m.here.finishFetch(m.s, whole) },
				"discard": func() { m.here.discard(m.s) },
				"end":     m.s.end,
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

// emptyOffer is the answer to callOffer for a session without subscriptions.
func emptyOffer() *codec.Reader {
	return codec.NewReader(codec.AppendUint(codec.AppendUint(nil, 60), 0))
}

// Guarantee 5: the offer of a session is handled only after this node has inherited the session.
// The inherited one may have messages by then, so it stays.
func TestMoveDoesNotReplaceAnInheritedSession(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	heir := n.becomeHeir()
	s, _, err := n.beginFetch("m", emptyOffer())
	require.ErrorIs(t, err, errRetryMove)
	n.discard(s)
	require.Same(t, heir, n.b.sessions.get("m"))
	require.Equal(t, phaseRestoring, heir.phase)
}

// Guarantee 4: a second move of a session has nothing of the first one, which has failed.
func TestArrivingSessionHasNothingOfAFailedMove(t *testing.T) {
	m := newMoving(t)
	defer m.here.cancel()
	m.repeat(5)
	m.here.discard(m.s)
	_, _, err := m.here.beginFetch("m", emptyOffer())
	require.NoError(t, err)
	require.False(t, m.here.state.Delivered.Has("p", &core.Origin{PacketID: 7, At: 6, Again: 6},
		dedup.Recipient{Kind: dedup.Session, Name: "m"}))
}

// Guarantee 5: a move puts its session in place while the node is creating the inherited one.
func TestInheritedSessionReplacesOneThatArrivesMeanwhile(t *testing.T) {
	for other, stays := range map[phase]bool{
		phaseFetching: false, phaseMoved: false, phaseOwned: true,
	} {
		t.Run(other.String(), func(t *testing.T) {
			n := newSending(t, "x")
			defer n.cancel()
			first, heir := n.b.newSession("m"), n.b.newSession("m")
			first.phase, heir.phase = other, phaseRestoring
			n.b.sessions.put(first)
			n.putRestored(nil, heir)
			require.Equal(t, stays, n.b.sessions.get("m") == first)
			require.Equal(t, stays, first.phase.lives())
			require.Equal(t, !stays, n.b.sessions.get("m") == heir)
			require.Equal(t, !stays, heir.phase.lives())
		})
	}
}

// Guarantee 5: the replicated state names this node as the heir a moment before the adoption is
// queued. A CONNECT must wait for the adoption even then. Otherwise the adoption would bring back a
// session that the client has discarded, or the CONNECT would replace the adopted session.
func TestConnectDoesNotOvertakeTheAdoption(t *testing.T) {
	for _, cleanStart := range []bool{true, false} {
		n := newSending(t, "x")
		n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 4, Since: 8}
		n.b.sessions.put(n.b.newSession("m")) // what is left of the move
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // so that every wait is an error
		_, err := n.currentSession(ctx, "m", cleanStart)
		require.ErrorIs(t, err, context.Canceled)
		n.failovers.advance(8)
		_, err = n.currentSession(ctx, "m", cleanStart)
		require.NoError(t, err)
		n.cancel()
	}
}

// Guarantee 5: the node becomes the heir while a move removes what is left of an earlier one. The
// moving session must not begin to collect then.
func TestMoveNoticesAnInheritanceThatBeginsMeanwhile(t *testing.T) {
	n := newSending(t, "x")
	defer n.cancel()
	old, result := n.b.newSession("m"), make(chan error, 1)
	n.b.sessions.put(old)
	old.mu.Lock()
	go func() { result <- n.putArriving(n.b.newSession("m")) }()
	awaitCallOf(t, "(*session).abandon")
	n.state.Enter("y", fsm.Member{}) // locks the State, which Facts does not
	n.state.Facts().Owners["m"] = &fsm.Owner{Home: "self"}
	old.mu.Unlock()
	require.ErrorIs(t, <-result, errRetryMove)
}

// Guarantee 5: a moving session was replaced before it could forget the earlier deliveries. They
// are those of the inherited session by now.
func TestReplacedSessionForgetsNoDeliveries(t *testing.T) {
	o, to := &core.Origin{PacketID: 7, At: 3}, dedup.Recipient{Kind: dedup.Session, Name: "m"}
	n := newSending(t, "x")
	defer n.cancel()
	replaced := n.b.newSession("m")
	n.b.sessions.put(replaced)
	n.becomeHeir()
	n.state.Delivered.Take("p", o, to, true)
	replaced.forgetEarlierDeliveries()
	require.True(t, n.state.Delivered.Has("p", o, to))
}
