package engine

import (
	"bytes"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 3: a connection does not answer a PINGREQ [MQTT-3.12.4-1] after its client has
// connected again.
func TestOldConnectionAnswersNoPing(t *testing.T) {
	b := New(Config{})
	s := b.newSession("client")
	_, server := net.Pipe()
	c := NewConn(b, server, InProcess)
	c.s, s.conn = s, c
	batch := b.NewBatch()
	require.Nil(t, c.handlePing(batch))
	require.Equal(t, len(pingResp), c.out.Len())
	s.conn = &Conn{b: b, s: s}
	end := c.handlePing(batch)
	require.NotNil(t, end)
	require.Equal(t, packets.SessionTakenOver, end.code)
	require.Equal(t, len(pingResp), c.out.Len())
}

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
		c.pubRels.add(rel)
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
	require.Empty(t, c.pubRels.all())
}

// TestMessagesOfManyPublishersLeaveTogether checks when a connection leaves writing to a separate
// goroutine, which combines the messages of several publishers.
func TestMessagesOfManyPublishersLeaveTogether(t *testing.T) {
	var c Conn
	for _, w := range []struct {
		publisher uint64
		after     int64 // the last one
		gathers   bool
	}{
		{1, 1e9, false},
		{1, 1, false}, // one publisher waits for nobody
		{2, 1, true},
		{1, coalesceWindow - 1, true},
		{2, coalesceWindow, false},
	} {
		require.Equal(t, w.gathers,
			c.isWrittenByMany(recentWrite{w.publisher, c.writes.at + w.after}), w)
	}
}

// TestBatchesOfAnotherNodeAreOfPublishersOfTheirOwn checks which messages count as those of one
// publisher for this decision.
func TestBatchesOfAnotherNodeAreOfPublishersOfTheirOwn(t *testing.T) {
	client := Batch{conn: &Conn{s: &Session{number: 7}}}
	require.EqualValues(t, 7, client.publisher())
	require.Zero(t, new(Batch).publisher(), "the program's own messages")
	batch := Batch{routed: Routed{senderIndex: 3, id: MsgID{Number: 11}}}
	require.EqualValues(t, 11, batch.publisher())
}

// TestDurabilityOfConnection checks that a connection has the durability of its listener.
func TestDurabilityOfConnection(t *testing.T) {
	b := New(Config{Durabilities: ack.Durabilities{
		Broker: ack.DurabilityMemory, Listeners: map[string]ack.Durability{"tcp://127.0.0.1:0": ack.DurabilityFsync},
	}})
	one, other := net.Pipe()
	defer func() { _, _ = one.Close(), other.Close() }()
	require.Equal(t, ack.DurabilityFsync, NewConn(b, one, "tcp://127.0.0.1:0").durability)
	require.Equal(t, ack.DurabilityMemory, NewConn(b, one, InProcess).durability)
}

// Guarantee 8: a node without a lease refuses a message, and may have a lease again a moment later.
// It ends the connection and does not answer. If it accepted the next message, and the connection
// ended before the client had heard of the refusal, subscribers would get the refused message after
// that one.
func TestNodeWithoutALeaseEndsConnectionsThatPublish(t *testing.T) {
	for _, version := range []packets.Version{packets.V311, packets.V5} {
		for _, qos := range []packets.QoS{1, 2} {
			b := New(Config{})
			s := b.newSession("pub")
			c := &Conn{b: b, s: s, version: version, limits: s.limits}
			s.conn = c
			batch := b.NewBatch()
			end := c.answerRefused(batch, &packets.Publish{QoS: qos, PacketID: 7},
				&refusal{code: packets.ServerUnavailable, reason: membership.ReasonNotServing})
			require.NotNil(t, end, "MQTT %v, QoS %d", version, qos)
			require.Equal(t, packets.ServerUnavailable, end.code)
			require.ErrorIs(t, end.err, errs.ErrNotServing)
		}
	}
}
