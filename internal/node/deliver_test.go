package node

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// The connection of a client is still looking for retained messages when its next connection
// subscribes. The second subscription must get its messages too [MQTT-3.3.1-9]. Until then, the
// session could not move.
func TestReplayThatWasAddedMeanwhileIsSent(t *testing.T) {
	n := newTestNode(t)
	defer (*n.Member.Internals().Cancel)()
	s := n.subscriber("m", "first")
	n.subscribe(s, "second")
	n.b.RetainedStore().Set(&core.Message{TopicName: "first", Payload: []byte("x"), Publisher: "p"}, "")
	n.State().Facts().Placements["p"] = &fsm.Placement{Creator: fsm.Creator{Known: true}}
	replay := func(filter string) {
		sc := n.b.NewBatch()
		defer sc.Release()
		n.b.Internals().SendRetained(sc, s.Internals().Subs[filter], true)
	}
	asked := false
	n.b.Internals().Cfg.Compatibility.RetainedRights = true
	n.b.Internals().Access.Authorize = func(context.Context, engine.AccessRequest) error {
		asked = true
		replay("second")
		return nil
	}
	replay("first")
	n.b.Internals().Wg.Wait()
	require.True(t, asked)
	require.True(t, s.Internals().IsQuiescent())
}

const refusersGroup = "$share/g/t"

// absentMember adds a disconnected member to refusersGroup.
func absentMember(t *testing.T, b *engine.Broker, id string, qos packets.QoS) *engine.Session {
	t.Helper()
	s := b.Internals().NewSession(id)
	sub, err := b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: refusersGroup, QoS: qos}, nil)
	require.NoError(t, err)
	*sub.Internals().S = s
	_, err = s.Internals().Subscribe(sub)
	require.NoError(t, err)
	return s
}

// connectedMember adds a connected member with a Maximum Packet Size, or 0, to refusersGroup.
func connectedMember(t *testing.T, b *engine.Broker, id string, qos packets.QoS, size int) *engine.Session {
	t.Helper()
	s := absentMember(t, b, id, qos)
	one, other := net.Pipe()
	t.Cleanup(func() { _, _ = one.Close(), other.Close() })
	*s.Internals().Conn = engine.NewConn(b, one, engine.InProcess)
	*(*s.Internals().Conn).Internals().S, *(*s.Internals().Conn).Internals().Writing = s, true
	s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 1, MaximumPacketSize: size})
	s.Internals().Online.Store(true)
	b.Internals().RefreshMember(s.Internals().Subs[refusersGroup])
	return s
}

// giveToRefusers delivers a message of QoS 1 with 100 bytes to refusersGroup.
func giveToRefusers(t *testing.T, b *engine.Broker) {
	t.Helper()
	sc := b.NewBatch()
	defer sc.Release()
	sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 1, Payload: make([]byte, 100)}, "p", nil, sc)
	require.True(t, b.DeliverShared(sc, b.Groups().Get(refusersGroup)))
}

// Guarantee 7: the only connected member of a group refuses a message, so an absent one takes it.
// The message stays there. Handed on, it would be refused and come back without end.
func TestMessageThatConnectedMembersRefuseStaysWithAnAbsentOne(t *testing.T) {
	for name, c := range map[string]struct {
		inCluster bool
		size      int
		broken    error
	}{
		"too large":              {size: 20},
		"too large in a cluster": {size: 20, inCluster: true},
		"connection is broken":   {broken: engine.ErrConnClosed},
	} {
		t.Run(name, func(t *testing.T) {
			b := engine.New(engine.Config{})
			if c.inCluster {
				n := newTestNode(t)
				defer (*n.Member.Internals().Cancel)()
				n.State().Facts().Placements["absent"] = &fsm.Placement{Node: "self", Owner: "self"}
				b = n.b
			}
			limits := *b.Internals().Limits.Load()
			limits.Internals().Core.QueuedMessages = 100 // ends the repetitions, if there are any
			b.Internals().Limits.Store(&limits)
			absent := absentMember(t, b, "absent", 1)
			*(*connectedMember(t, b, "connected", 0, c.size).Internals().Conn).Internals().Broken = c.broken
			giveToRefusers(t, b)
			require.Equal(t, 1, absent.Queue().Len())
			require.Equal(t, uint64(1), absent.Queue().Last(), "the message was handed on")
		})
	}
}

// Guarantee 7: the first member refuses a message, and the second one disconnects just before it
// gets the message. The third one gets it.
func TestMessageGoesOnToAConnectedMemberThatWasNotTried(t *testing.T) {
	b := engine.New(engine.Config{Strategies: map[string]engine.SharedStrategy{"": engine.SharedRoundRobin}})
	*(*connectedMember(t, b, "first", 0, 0).Internals().Conn).Internals().Broken = engine.ErrConnClosed
	second, third := connectedMember(t, b, "second", 1, 0), connectedMember(t, b, "third", 1, 0)
	*second.Internals().Conn = nil
	second.Queue().Detach()
	second.Internals().Online.Store(false)
	giveToRefusers(t, b)
	require.NotZero(t, second.Queue().Last())
	require.Zero(t, second.Queue().Len())
	require.Equal(t, 1, third.Queue().Len())
}

// Guarantee 7: a member for which a message is too large does not keep a full one from making room.
func TestFullMemberMakesRoomForWhatIsTooLargeForTheNext(t *testing.T) {
	b := engine.New(engine.Config{
		Strategies: map[string]engine.SharedStrategy{"": engine.SharedRoundRobin},
		Limits:     engine.Limits{QueuedMessages: 2, InFlight: 1, WhenFull: engine.QueueDropOldest},
	})
	full := connectedMember(t, b, "full", 1, 0)
	connectedMember(t, b, "small", 0, 20)
	for range 2 {
		full.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
	}
	giveToRefusers(t, b)
	require.Equal(t, uint64(3), full.Queue().Last())
}
