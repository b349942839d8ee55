package fanout

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// ManyRecipients is the number of subscriptions from which on a message for them is a broadcast.
const ManyRecipients = 64

// First is the position before all broadcasts. The position 0 stands for none.
const First = 1

// Key identifies a Broadcast in a Log.
type Key struct {
	// FailedAt is the membership index at which the node failed that has given the Number. It is 0
	// until then.
	FailedAt uint64
	Number   uint64
}

// Broadcast is a message that a node has routed to the sessions of its offline clients. It never
// changes once it is in a Log.
type Broadcast struct {
	Key
	Msg *session.Message
	// Index is a membership index. The sessions that the node has got in a later failover get the
	// message from the failed node.
	Index uint64
	// ReroutedAt is 0, or the membership index at which a node failed while the message was on its
	// way there. It is then only for the sessions that this node had at the index SentAt.
	ReroutedAt, SentAt uint64
	FirstBatch         uint64 // see dedup.Serial

	Except  []string   // the ClientIDs of the sessions that have had the message, in order
	Repeats session.ID // an earlier message of the same exchange, or zero

	// RightsEpoch is that of the node when it routed the message. It is not stored, and so set only
	// in the process that has done that.
	RightsEpoch packets.Optional[uint32]
}

// Addresses reports whether a session was where the broadcast went. failovers are the membership
// indexes at which the session has failed over, in order.
func (b *Broadcast) Addresses(failovers []uint64) bool {
	if nextFailover(failovers, b.Index) != b.FailedAt {
		return false
	}
	return b.ReroutedAt == 0 ||
		nextFailover(failovers, min(b.SentAt, b.ReroutedAt-1)) == b.ReroutedAt
}

// nextFailover returns the first failover after a membership index, or 0. That is the failure of
// the node which had the session at the index.
func nextFailover(failovers []uint64, index uint64) uint64 {
	for _, failover := range failovers {
		if failover > index {
			return failover
		}
	}
	return 0
}

// Original returns the ID that the message had when it was first published.
func (b *Broadcast) Original() session.ID {
	if b.Repeats != (session.ID{}) {
		return b.Repeats
	}
	return b.Msg.ID
}

func (b *Broadcast) excepts(clientID string) bool {
	_, found := slices.BinarySearch(b.Except, clientID)
	return found
}

func (b *Broadcast) numbers() []*uint64 {
	return []*uint64{
		&b.FailedAt, &b.Number, &b.Index, &b.ReroutedAt, &b.SentAt, &b.FirstBatch,
		&b.Repeats.Origin, &b.Repeats.Number,
	}
}

// Append appends the encoding of b.
func (b *Broadcast) Append(buf []byte) []byte {
	for _, n := range b.numbers() {
		buf = codec.AppendUint(buf, *n)
	}
	buf = codec.AppendUint(buf, uint64(len(b.Except)))
	for _, id := range b.Except {
		buf = codec.AppendString(buf, id)
	}
	return record.AppendMessage(buf, b.Msg)
}

// Read reads what Append wrote, into memory of its own.
func Read(r *codec.Reader) *Broadcast {
	b := new(Broadcast)
	for _, n := range b.numbers() {
		*n = r.Uint()
	}
	for range r.Count() {
		b.Except = append(b.Except, r.String())
	}
	b.Msg = record.ReadMessage(r)
	b.Msg.Payload = slices.Clone(b.Msg.Payload)
	return b
}
