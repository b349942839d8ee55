package engine

import (
	"bytes"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// TestPubRelsKeepTheirOrder checks that PUBRELs are sent in the order of the PUBRECs
// [MQTT-4.6.0-4], even if the changes of the session are stored in another order.
func TestPubRelsKeepTheirOrder(t *testing.T) {
	b := New(Config{})
	one, other := net.Pipe()
	defer func() { _, _ = one.Close(), other.Close() }()
	c := NewConn(b, one, InProcess)
	c.writing = true // what leaves stays in the outbox
	s := &Session{b: b, conn: c}
	var rels []*PendingPubRel
	for id := range uint16(4) {
		rel := &PendingPubRel{packet: packets.AppendAck(nil, packets.TypePubRel, packets.V5, 1+id,
			packets.Success)}
		rels = append(rels, rel)
		c.pubRels = append(c.pubRels, rel)
	}
	left := func() (ids []byte) {
		for p := range bytes.SplitSeq(c.out.Bytes(), []byte{0x62, 2, 0}) {
			ids = append(ids, p...)
		}
		return ids
	}
	for _, step := range []struct {
		rel  int
		left []byte
	}{{1, nil}, {0, []byte{1, 2}}, {3, []byte{1, 2}}, {2, []byte{1, 2, 3, 4}}} {
		s.sendPubRel(c, rels[step.rel], packets.Success)
		require.Equal(t, step.left, left())
	}
	require.Empty(t, c.pubRels)
}
