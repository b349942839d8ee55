package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// moving is the session "m" on its way between two nodes, while the client "p" publishes with the
// packet identifier 7.
type moving struct {
	home, here *sending
	old, s     *engine.Session
	whole      []byte
}

func newMoving(t *testing.T) *moving {
	t.Helper()
	m := &moving{home: newSending(t, "x"), here: newSending(t, "x")}
	m.old, m.s = m.home.member("m", "t"), m.here.member("m", "t")
	*m.s.Internals().Phase = engine.PhaseFetching
	return m
}

// agree lets nodes learn from the replicated log that the last home has the first transmission.
func (*moving) agree(nodes ...*sending) {
	for _, n := range nodes {
		n.State().Delivered.Agree("p", &core.Origin{PacketID: 7, At: 3},
			dedup.Recipient{Kind: dedup.Session, Name: "m", Seq: 1})
	}
}

func (m *moving) handOver() {
	var err error
	m.whole, err = m.old.Internals().EncodeTransfer(1, 0)
	require.NoError(m.home.t, err)
}

func (m *moving) install() {
	whole, err := record.Open(m.whole)
	require.NoError(m.here.t, err)
	require.Equal(m.here.t, engine.AnswerSession, whole.Byte())
	whole.Uint()
	require.NoError(m.here.t, m.here.FinishFetch(m.s, whole))
}

// repeat lets the new home receive a transmission with DUP that began at a moment.
func (m *moving) repeat(at uint64) {
	r := engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: 2}, Publisher: "p",
		ID: engine.MsgID{Origin: 4, Number: at}, Origin: &core.Origin{PacketID: 7, At: at, Again: at},
	}.Build()
	(*stateMachine)(m.here.clusterNode).Receive("x", engine.AppendForward(forward.NewBatchBuffer(), r, nil),
		func(error) {})
}

// Guarantee 4: a publisher repeats a message while the session of a subscriber moves. The session
// gets the repetition unless the first transmission came with the session [MQTT-4.3.3-10].
func TestArrivingSessionHasOnlyWhatWasHandedOver(t *testing.T) {
	for _, c := range []struct {
		name   string
		before func(m *moving)
		gets   int
	}{
		{"the last home had it", func(m *moving) { m.agree(m.home, m.here); m.handOver() }, 0},
		{"this node is behind the log", func(m *moving) { m.agree(m.home); m.handOver() }, 0},
		{"the last home got it late", func(m *moving) { m.handOver(); m.agree(m.home, m.here) }, 1},
		{"the packet identifier is used again", func(m *moving) {
			m.agree(m.home, m.here)
			m.handOver()
			m.here.State().Delivered.End("p", dedup.Key{PacketID: 7}, 4)
		}, 1},
	} {
		for name, arrive := range map[string]func(m *moving){
			"gathering": func(m *moving) { m.repeat(5); m.repeat(6); m.install() },
			"settling":  func(m *moving) { m.install(); m.repeat(5); m.repeat(6) },
			"both":      func(m *moving) { m.repeat(5); m.install(); m.repeat(6) },
			"over before the session is here": func(m *moving) {
				m.repeat(5)
				m.here.State().Delivered.End("p", dedup.Key{PacketID: 7}, 6)
				m.install()
			},
		} {
			t.Run(c.name+"/"+name, func(t *testing.T) {
				m := newMoving(t)
				c.before(m)
				arrive(m)
				require.Equal(t, c.gets, m.s.Queue().Len())
			})
		}
	}
}

// If the node inherits a session whose move has failed, it knows what all others know.
func TestFailedMoveLeavesTheAgreedDeliveries(t *testing.T) {
	for name, steps := range map[string]func(m *moving){
		"agreed first":   func(m *moving) { m.agree(m.here); m.repeat(5) },
		"repeated first": func(m *moving) { m.repeat(5); m.agree(m.here) },
	} {
		t.Run(name, func(t *testing.T) {
			m := newMoving(t)
			steps(m)
			m.here.DiscardFetched(m.s)
			m.here.becomeHeir()
			require.True(t, m.here.State().Delivered.HasAgreed("p",
				&core.Origin{PacketID: 7, At: 6, Again: 6},
				dedup.Recipient{Kind: dedup.Session, Name: "m"}))
		})
	}
}
