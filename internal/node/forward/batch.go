package forward

import (
	"encoding/binary"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// OutgoingBatch is one batch of messages.
type OutgoingBatch struct {
	buf   []byte
	qos0  int // the bytes of buf that are in messages of QoS 0
	waits []*ack.Pending
	// picks are the messages for shared groups. If the node fails, other members get them.
	picks []GroupPick
	qos2  []*UnackedMessage // the QoS 2 messages in it; see Unacked.Add
	// redelivery: the messages are redelivered within a shared group, and may wait long for a
	// store; see engine.Broker.AwaitStored.
	redelivery bool
	fromEnded  bool // see Routed.fromEnded
	onlyNode   bool // none of the messages has a recipient on another node; see Queue.SendTo
	// routedIndex is the index of the last membership change that this node had started to apply
	// when it chose the recipients of the messages.
	routedIndex uint64
	sequence    core.SequenceID // of the last message in waits
	topic       string          // of that message, or ""; see separateFor
}

// accepts reports whether the message in r may join the batch, which has one result for all. If the
// store has shards, each publisher gets its own batches, so that it neither waits for the shards of
// another one nor is refused with it. For topic, see separateFor.
func (o *OutgoingBatch) accepts(r *engine.Routed, topic string, sharded bool) bool {
	if len(o.waits) > 0 && r.QoS() > 0 &&
		(o.topic != topic || sharded && o.sequence != r.Sequence()) {
		return false
	}
	return o.redelivery == r.GroupsOnly() && o.fromEnded == r.FromEnded() &&
		o.routedIndex == r.RoutedIndex()
}

// GroupPick is a message for shared groups, for which the receiving node was chosen.
type GroupPick struct {
	Groups []string
	Msg    *core.Message
	Wait   *ack.Pending
	// Origin is the origin that was sent with the message. It is nil if the message is being
	// redelivered from a session here: then the replicated log already says that the group has
	// received the message, so it does not show whether the failed node delivered it.
	Origin  *core.Origin
	unacked *UnackedMessage // nil if the message needs no entry in Unacked
}

// remember adds the message in r to Unacked until the batch is accepted.
func (o *OutgoingBatch) remember(f *Forwarder, r *engine.Routed) *UnackedMessage {
	m := f.unacked.Add(r)
	if m != nil {
		o.qos2 = append(o.qos2, m)
	}
	return m
}

// BatchID identifies a batch of messages among those from one node.
type BatchID struct {
	Index  uint64 // see OutgoingBatch.routedIndex
	Number uint64 // see Queue.sent
}

// NewBatchBuffer starts a batch.
func NewBatchBuffer() []byte { return appendBatchHeader(nil) }

// The header of a batch has its version, its BatchID and its serial.
const (
	batchSerialAt   = 17
	batchHeaderSize = batchSerialAt + 16
)

// appendBatchHeader appends the version of a batch, and space for what StampBatch and setSerial
// write.
func appendBatchHeader(b []byte) []byte {
	return append(record.Append(b), make([]byte, batchHeaderSize-1)...)
}

// StampBatch writes the ID of a batch into it. The version before it takes one byte.
func StampBatch(b []byte, id BatchID) {
	binary.BigEndian.PutUint64(b[1:], id.Index)
	binary.BigEndian.PutUint64(b[9:], id.Number)
}

// OpenBatch returns the ID of a batch, and a reader of its messages.
func OpenBatch(b []byte) (BatchID, *codec.Reader, error) {
	r, err := record.Open(b)
	if err != nil {
		return BatchID{}, nil, err
	}
	id := BatchID{r.Fixed64(), r.Fixed64()}
	_, _ = r.Fixed64(), r.Fixed64() // see SerialOf
	return id, r, nil
}

// setSerial writes the serial of a batch into it.
func setSerial(b []byte, s dedup.Serial) {
	binary.BigEndian.PutUint64(b[batchSerialAt:], s.Origin)
	binary.BigEndian.PutUint64(b[batchSerialAt+8:], s.Number)
}

// SerialOf returns the serial of a batch. It is zero if the batch was never sent, or is damaged.
func SerialOf(b []byte) dedup.Serial {
	if len(b) < batchHeaderSize {
		return dedup.Serial{}
	}
	r := codec.NewReader(b[batchSerialAt:])
	return dedup.Serial{Origin: r.Fixed64(), Number: r.Fixed64()}
}

// isAwaited reports whether the sender needs to know when the receiver has accepted the message.
// This is so at QoS 1 and 2, and for wills at any QoS, since a will is complete only then.
func isAwaited(qos packets.QoS, o *core.Origin) bool { return qos > 0 || (o != nil && o.Will != 0) }
