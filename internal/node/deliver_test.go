package node

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// The connection of a client is still looking for retained messages when its next connection
// subscribes. The second subscription must get its messages too [MQTT-3.3.1-9]. Until then, the
// session could not move.
func TestReplayThatWasAddedMeanwhileIsSent(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	s := n.subscriber("m", "first")
	n.subscribe(s, "second")
	n.b.RetainedStore().Set(&core.Message{TopicName: "first", Payload: []byte("x"), Publisher: "p"})
	n.State().Facts().Placements["p"] = &fsm.Placement{Creator: fsm.Creator{Known: true}}
	replay := func(filter string) {
		batch := n.b.NewBatch()
		defer batch.Release()
		n.b.Internals().SendRetained(batch, s.Internals().Subs.Get(filter), true)
	}
	asked := false
	n.b.Internals().Cfg.Compatibility.RetainedRights = true
	n.b.Internals().Cfg.Access.Authorize = func(context.Context, access.Request) error {
		asked = true
		replay("second")
		return nil
	}
	replay("first")
	n.b.Internals().Wg.Await(context.Background())
	require.True(t, asked)
	require.True(t, s.Internals().IsQuiescent())
}

// Guarantee 7: the only connected member of a group refuses a message that is too large for it, so
// a disconnected one takes it. The message stays there. If it were redelivered, it would be refused
// and come back without end. Package engine tests the same without a cluster.
func TestMessageThatConnectedMembersRefuseStaysWithAnAbsentOneInACluster(t *testing.T) {
	n := newTestNode(t)
	defer n.cancel()
	n.State().Facts().Placements["absent"] = &fsm.Placement{Node: "self", Owner: "self"}
	n.b.SetLimits(limits.Limits{QueuedMessages: 100}) // ends the repetitions, if there are any
	absent, connected := n.subscriber("absent", testGroup), n.subscriber("connected", testGroup)
	setQoS(connected, testGroup, 0)
	n.connect(connected)
	*connOf(connected).Internals().S = connected
	connected.Queue().Detach()
	connected.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 1, MaximumPacketSize: 20})
	connected.Internals().Online.Store(true)
	n.b.Internals().RefreshMember(connected.Internals().Subs.Get(testGroup))

	batch := n.b.NewBatch()
	beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1, Payload: make([]byte, 100)}, "p")
	require.True(t, n.b.DeliverShared(batch, n.b.Groups().Get(testGroup)))
	batch.Release()
	require.Equal(t, 1, absent.Queue().Len())
	require.Equal(t, uint64(1), absent.Queue().Last(), "the message was redelivered")
}

// This table has what happens to a QoS 1 message in each phase of a session, for its own
// subscriptions and for shared ones.
func TestPhaseAdmits(t *testing.T) {
	type fate struct{ taken, queued, collected, leaving bool }
	gone := fate{}
	queued := fate{taken: true, queued: true}
	collected := fate{taken: true, collected: true}
	leaving := fate{leaving: true}
	for p, want := range map[engine.Phase][2]fate{ // by its own, by a shared subscription
		engine.PhaseOwned:        {queued, queued},
		engine.PhaseFetching:     {collected, leaving},
		engine.PhaseCommitting:   {queued, leaving},
		engine.PhaseRestoring:    {collected, collected},
		engine.PhaseTransferring: {queued, leaving},
		engine.PhaseMoved:        {gone, gone},
		engine.PhaseEvicted:      {gone, gone},
		engine.PhaseEnded:        {gone, gone},
	} {
		for i, share := range []string{"", "$share/g/t"} {
			t.Run(fmt.Sprint(p, share), func(t *testing.T) {
				n := newTestNode(t)
				s := n.newSession("client")
				setPhase(s, engine.PhaseOwned)
				enterPhase(s, engine.PhaseTransferring) // sets when
				setPhase(s, p)
				batch := n.b.NewBatch()
				defer batch.Release()
				m := &core.Message{TopicName: "t", QoS: 1}
				beginAgain(batch, m)
				taken := s.Internals().DeliverQueued(batch, new(engine.Subscription), &core.Entry{Msg: m, QoS: 1, Share: share}, "")
				got := fate{taken, s.Queue().Len() > 0, len(s.Internals().PhaseData().Collected) > 0, batch.MemberMoving()}
				require.Equal(t, want[i], got)
			})
		}
	}
}

// A subscription ends after a message was routed to it, and before the session has the message. The
// session gets the message only if it has another subscription for it.
func TestMessageThatCameTooLateForASubscription(t *testing.T) {
	for _, other := range []string{"t", "u", "$share/g/t"} {
		n := newTestNode(t)
		s := n.subscriber("client", "+")
		sub := s.Internals().Subs.Get("+")
		n.subscribe(s, other)
		require.NotNil(t, s.Internals().Unsubscribe("+"))
		batch := n.b.NewBatch()
		m := &core.Message{TopicName: "t", QoS: 1}
		beginAgain(batch, m)
		require.Equal(t, other == "t", n.b.Internals().Deliver(batch, sub, 1, false, nil, ""))
		batch.Release()
	}
}
