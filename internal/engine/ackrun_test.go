package engine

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
		n.announced.Store(true)
		s := n.member("pub", "t")
		n.connect(s)
		c := s.conn
		c.s, c.version = s, packets.V5
		sc := n.b.newBatch()
		sc.conn = c
		for id := range uint16(3) {
			p := packets.Publish{TopicName: "t", QoS: 1, PacketID: id + 1}
			sc.routed.begin(&p, "pub", s, sc)
			sc.routed.joins, sc.routed.leaseEpoch = true, n.epoch.Load()
			n.forwarder.peer("x").send(sc, nil)
			c.joinRun(sc, id+1)
		}
		if ended {
			n.epoch.Add(1)
		}
		sc.flush()
		require.Equal(t, ended, sc.leaseInDoubt)
		require.Empty(t, c.out.Len(), "acknowledged before the other node had the messages")
		require.Len(t, n.accepted("x", n.take()), 3)
		want := []byte{}
		for id := uint16(1); id <= 3 && !ended; id++ {
			want = packets.AppendAck(want, packets.TypePubAck, packets.V5, id, packets.Success)
		}
		require.Equal(t, want, c.out.Bytes())
	}
}
