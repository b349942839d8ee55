package engine

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

const testGroup = "$share/g/t"

// absentMember adds a disconnected member to testGroup.
func absentMember(t *testing.T, b *Broker, id string, qos packets.QoS) *Session {
	t.Helper()
	s := b.newSession(id)
	sub, err := b.parseSubscription("", &packets.Subscription{TopicFilter: testGroup, QoS: qos}, nil)
	require.NoError(t, err)
	sub.s = s
	_, err = s.subscribe(sub, decision{})
	require.NoError(t, err)
	return s
}

// connectedMember adds a connected member with a Maximum Packet Size, or 0, to testGroup.
func connectedMember(t *testing.T, b *Broker, id string, qos packets.QoS, size int) *Session {
	t.Helper()
	s := absentMember(t, b, id, qos)
	one, other := net.Pipe()
	t.Cleanup(func() { _, _ = one.Close(), other.Close() })
	s.conn = NewConn(b, one, InProcess)
	s.conn.s = s
	s.conn.writing = true
	s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 1, MaximumPacketSize: size})
	s.online.Store(true)
	b.refreshMember(s.subs.Get(testGroup))
	return s
}

// deliverToTestGroup delivers a QoS 1 message with 100 bytes to testGroup.
func deliverToTestGroup(t *testing.T, b *Broker) {
	t.Helper()
	batch := b.NewBatch()
	defer batch.Release()
	batch.Routed().begin(&packets.Publish{TopicName: "t", QoS: 1, Payload: make([]byte, 100)}, "p", nil, batch)
	require.True(t, b.DeliverShared(batch, b.Groups().Get(testGroup)))
}

// Guarantee 7: the only connected member of a group refuses a message, so an absent one takes it.
// The message stays there. If it were redelivered, it would be refused and come back without end.
func TestMessageThatConnectedMembersRefuseStaysWithAnAbsentOne(t *testing.T) {
	for name, c := range map[string]struct {
		size   int
		broken bool
	}{
		"too large":            {size: 20},
		"connection is broken": {broken: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := New(Config{})
			b.SetLimits(limits.Limits{QueuedMessages: 100}) // ends the repetitions, if there are any
			absent := absentMember(t, b, "absent", 1)
			connectedMember(t, b, "connected", 0, c.size).conn.broken = c.broken
			deliverToTestGroup(t, b)
			require.Equal(t, 1, absent.Queue().Len())
			require.Equal(t, uint64(1), absent.Queue().Last(), "the message was redelivered")
		})
	}
}

// Guarantee 7: the first member refuses a message, and the second one disconnects just before it
// gets the message. The third one gets it.
func TestMessageGoesOnToAConnectedMemberThatWasNotTried(t *testing.T) {
	b := New(Config{Strategies: map[string]sharing.Strategy{"": sharing.RoundRobin}})
	connectedMember(t, b, "first", 0, 0).conn.broken = true
	second, third := connectedMember(t, b, "second", 1, 0), connectedMember(t, b, "third", 1, 0)
	second.conn = nil
	second.Queue().Detach()
	second.online.Store(false)
	deliverToTestGroup(t, b)
	require.NotZero(t, second.Queue().Last())
	require.Zero(t, second.Queue().Len())
	require.Equal(t, 1, third.Queue().Len())
}

// Guarantee 7: a member for which a message is too large does not keep a full one from making
// space.
func TestFullMemberMakesRoomForWhatIsTooLargeForTheNext(t *testing.T) {
	b := New(Config{
		Strategies: map[string]sharing.Strategy{"": sharing.RoundRobin},
		Limits:     limits.Limits{QueuedMessages: 2, InFlight: 1, WhenFull: limits.QueueDropOldest},
	})
	full := connectedMember(t, b, "full", 1, 0)
	connectedMember(t, b, "small", 0, 20)
	for range 2 {
		full.Queue().Push(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}})
	}
	deliverToTestGroup(t, b)
	require.Equal(t, uint64(3), full.Queue().Last())
}
