package engine

import (
	"encoding/binary"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// outgoingBatch is one batch of messages.
type outgoingBatch struct {
	buf   []byte
	waits []*pending
	// picks are the messages for shared groups. If the node is lost, other members get them.
	picks []groupPick
	qos2  []*unackedMessage // the QoS 2 messages in it; see unacked.add
	// redelivery: the messages are handed on within a shared group, and may wait long for a store;
	// see awaitStored.
	redelivery bool
	mayDrop    bool // see routed.mayDrop
	// routedIndex is the last log index that this node had begun to apply when it chose the recipients
	// of the messages.
	routedIndex uint64
}

// accepts reports whether the message in r may join the batch, which has one result for all.
func (o *outgoingBatch) accepts(r *routed) bool {
	return o.redelivery == r.groupsOnly && o.mayDrop == r.mayDrop && o.routedIndex == r.routedIndex
}

type groupPick struct {
	groups []string
	msg    *core.Message
	wait   *pending
	// origin is the origin that was sent with the message. It is nil if the message is being
	// handed on from a session here: then the replicated log already says that the group has had
	// the message, so it does not show whether the lost node delivered it.
	origin  *core.Origin
	unacked *unackedMessage // nil if the message needs no entry in unaccepted
}

// remember adds the message in r to unaccepted until the batch is accepted.
func (o *outgoingBatch) remember(n *forwarder, r *routed) *unackedMessage {
	m := n.unacked.add(r)
	if m != nil {
		o.qos2 = append(o.qos2, m)
	}
	return m
}

// batchID identifies a batch of messages among those from one node.
type batchID struct {
	index  uint64 // see outgoingBatch.routedIndex
	number uint64 // see queue.sent
}

// newBatchBuffer begins a batch.
func newBatchBuffer() []byte { return appendBatchHeader(nil) }

// The header of a batch has its version, its batchID and its serial.
const (
	batchSerialAt   = 17
	batchHeaderSize = batchSerialAt + 16
)

// appendBatchHeader appends the version of a batch, and room for what stampBatch and setSerial
// write.
func appendBatchHeader(b []byte) []byte {
	return append(record.Append(b), make([]byte, batchHeaderSize-1)...)
}

// stampBatch writes the ID of a batch into it. The version before it takes one byte.
func stampBatch(b []byte, id batchID) {
	binary.BigEndian.PutUint64(b[1:], id.index)
	binary.BigEndian.PutUint64(b[9:], id.number)
}

// openBatch returns the ID of a batch, and a reader of its messages.
func openBatch(b []byte) (batchID, *codec.Reader, error) {
	r, err := record.Open(b)
	if err != nil {
		return batchID{}, nil, err
	}
	id := batchID{r.Fixed64(), r.Fixed64()}
	_, _ = r.Fixed64(), r.Fixed64() // see serialOf
	return id, r, nil
}

// setSerial writes the serial of a batch into it.
func setSerial(b []byte, s serial) {
	binary.BigEndian.PutUint64(b[batchSerialAt:], s.Origin)
	binary.BigEndian.PutUint64(b[batchSerialAt+8:], s.Number)
}

// serialOf returns the serial of a batch. It is zero if the batch was never sent, or is damaged.
func serialOf(b []byte) serial {
	if len(b) < batchHeaderSize {
		return serial{}
	}
	r := codec.NewReader(b[batchSerialAt:])
	return serial{Origin: r.Fixed64(), Number: r.Fixed64()}
}

// isAwaited reports whether the sender needs to know when the receiver has accepted the message.
// This is so at QoS 1 and 2, and for wills at any QoS, since a will is complete only then.
func isAwaited(qos packets.QoS, o *core.Origin) bool { return qos > 0 || (o != nil && o.Will != 0) }
