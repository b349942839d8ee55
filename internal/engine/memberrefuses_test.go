package engine

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

const refusersGroup = "$share/g/t"

// absentMember adds a disconnected member to refusersGroup.
func absentMember(t *testing.T, b *Broker, id string, qos packets.QoS) *session {
	t.Helper()
	s := b.newSession(id)
	sub, err := b.parseSubscription(&packets.Subscription{TopicFilter: refusersGroup, QoS: qos}, nil)
	require.NoError(t, err)
	sub.s = s
	_, err = s.subscribe(sub)
	require.NoError(t, err)
	return s
}

// connectedMember adds a connected member with a Maximum Packet Size, or 0, to refusersGroup.
func connectedMember(t *testing.T, b *Broker, id string, qos packets.QoS, size int) *session {
	t.Helper()
	s := absentMember(t, b, id, qos)
	one, other := net.Pipe()
	t.Cleanup(func() { _, _ = one.Close(), other.Close() })
	s.conn = newConn(b, one, InProcess)
	s.conn.s, s.conn.writing = s, true
	s.queue.Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 1, MaximumPacketSize: size})
	s.online.Store(true)
	b.refreshMember(s.subs[refusersGroup])
	return s
}

// giveToRefusers delivers a message of QoS 1 with 100 bytes to refusersGroup.
func giveToRefusers(t *testing.T, b *Broker) {
	t.Helper()
	sc := b.newBatch()
	defer sc.release()
	sc.routed.begin(&packets.Publish{TopicName: "t", QoS: 1, Payload: make([]byte, 100)}, "p", nil, sc)
	require.True(t, b.deliverShared(sc, b.groups.get(refusersGroup)))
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
		"connection is broken":   {broken: errConnClosed},
	} {
		t.Run(name, func(t *testing.T) {
			b := New(Config{})
			if c.inCluster {
				n := newSending(t)
				defer n.cancel()
				n.state.Facts().Owners["absent"] = &fsm.Owner{Node: "self", Home: "self"}
				b = n.b
			}
			limits := *b.limits.Load()
			limits.core.QueuedMessages = 100 // ends the repetitions, if there are any
			b.limits.Store(&limits)
			absent := absentMember(t, b, "absent", 1)
			connectedMember(t, b, "connected", 0, c.size).conn.broken = c.broken
			giveToRefusers(t, b)
			require.Equal(t, 1, absent.queue.Len())
			require.Equal(t, uint64(1), absent.queue.Last(), "the message was handed on")
		})
	}
}

// Guarantee 7: the first member refuses a message, and the second one disconnects just before it
// gets the message. The third one gets it.
func TestMessageGoesOnToAConnectedMemberThatWasNotTried(t *testing.T) {
	b := New(Config{Strategies: map[string]SharedStrategy{"": SharedRoundRobin}})
	connectedMember(t, b, "first", 0, 0).conn.broken = errConnClosed
	second, third := connectedMember(t, b, "second", 1, 0), connectedMember(t, b, "third", 1, 0)
	second.conn = nil
	second.queue.Detach()
	second.online.Store(false)
	giveToRefusers(t, b)
	require.NotZero(t, second.queue.Last())
	require.Zero(t, second.queue.Len())
	require.Equal(t, 1, third.queue.Len())
}

// Guarantee 7: a member for which a message is too large does not keep a full one from making room.
func TestFullMemberMakesRoomForWhatIsTooLargeForTheNext(t *testing.T) {
	b := New(Config{
		Strategies: map[string]SharedStrategy{"": SharedRoundRobin},
		Limits:     Limits{QueuedMessages: 2, InFlight: 1, WhenFull: QueueDropOldest},
	})
	full := connectedMember(t, b, "full", 1, 0)
	connectedMember(t, b, "small", 0, 20)
	for range 2 {
		full.queue.Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
	}
	giveToRefusers(t, b)
	require.Equal(t, uint64(3), full.queue.Last())
}
