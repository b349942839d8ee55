package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// TestNoAcknowledgementIfTheLeaseMayHaveEnded routes three messages to another node, which accepts
// them. If this node may have lost its lease before that, there may be subscribers that it did not
// know, and the client gets no acknowledgement.
func TestNoAcknowledgementIfTheLeaseMayHaveEnded(t *testing.T) {
	for _, ended := range []bool{false, true} {
		n := newSending(t, "x")
		n.Member.Internals().Announced.Store(true)
		s := n.member("pub", "t")
		n.connect(s)
		c := *s.Internals().Conn
		*c.Internals().S, *c.Internals().Version = s, packets.V5
		sc := n.b.NewBatch()
		*sc.Internals().Conn = c
		for id := range uint16(3) {
			p := packets.Publish{TopicName: "t", QoS: 1, PacketID: id + 1}
			sc.Routed().Internals().Begin(&p, "pub", s, sc)
			*sc.Routed().Internals().Joins, *sc.Routed().Internals().LeaseEpoch = true, n.Member.Internals().Epoch.Load()
			n.Forwarder.Peer("x").Send(sc, nil)
			c.Internals().JoinRun(sc, id+1)
		}
		if ended {
			n.Member.Internals().Epoch.Add(1)
		}
		sc.Flush()
		require.Equal(t, ended, sc.Internals().LeaseInDoubt)
		require.Empty(t, c.Internals().Out.Len(), "acknowledged before the other node had the messages")
		require.Len(t, n.accepted("x", n.take()), 3)
		want := []byte{}
		for id := uint16(1); id <= 3 && !ended; id++ {
			want = packets.AppendAck(want, packets.TypePubAck, packets.V5, id, packets.Success)
		}
		require.Equal(t, want, c.Internals().Out.Bytes())
	}
}
