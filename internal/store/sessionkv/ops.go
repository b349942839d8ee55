package sessionkv

import (
	"bytes"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Space returns the name of the Space that has the records of a session.
func Space(clientID string) string { return kv.SessionPrefix + clientID }

// The keys of which a Space has only one.
var (
	metaKey    = []byte{'m'}
	backlogKey = []byte{'k'}
	// PositionKey is missing in a session from before format level 9, which has the position
	// fanout.First.
	PositionKey = []byte{'l'}
)

// SubscriptionPrefix and a TopicFilter are the key of a subscription.
const SubscriptionPrefix = 's'

// ErrUnknownKey returns the error for a key that no release has written.
func ErrUnknownKey(key []byte) error { return fmt.Errorf("%w: key %q", codec.ErrMalformed, key) }

// MetaOp returns the Op that stores the fsm.Meta of a single broker's session.
func MetaOp(clientID string, m *fsm.Meta) kv.Op {
	return kv.Op{Space: kv.SpaceSessions, Key: []byte(clientID), Value: encodeMeta(m)}
}

// SharedMetaOp is MetaOp for a shared store. epoch is that of the client's last claim.
func SharedMetaOp(clientID string, m *fsm.Meta, epoch uint64) kv.Op {
	value := codec.AppendUint(encodeMeta(m), epoch)
	return kv.Op{Space: Space(clientID), Key: metaKey, Value: value}
}

// SharedMetaOpOf is SharedMetaOp for the value of a MetaOp.
func SharedMetaOpOf(clientID string, value []byte) kv.Op {
	return kv.Op{Space: Space(clientID), Key: metaKey, Value: bytes.Clone(value)}
}

func encodeMeta(m *fsm.Meta) []byte {
	b := codec.AppendUint(record.New(), uint64(m.Expiry))
	return m.Creator.Append(codec.AppendUint(b, uint64(m.DisconnectedAt)))
}

// ReadMeta reads an fsm.Meta. hasTimes is false if not even the expiry and the time of
// disconnection can be read.
func ReadMeta(r *codec.Reader) (m fsm.Meta, hasTimes bool) {
	m.Expiry, m.DisconnectedAt = r.Uint32(), int64(r.Uint())
	hasTimes = r.Err() == nil
	m.Creator = fsm.ReadLastCreator(r)
	return m, hasTimes
}

// EntryOp returns the Op that stores an entry of a client's queue, with its body.
func EntryOp(clientID string, e *session.Entry) kv.Op {
	return kv.Op{
		Space: Space(clientID), Key: entryKey(e.Seq),
		Value: record.AppendEntry(record.NewFor(e.Msg), e),
	}
}

// StateOp returns the Op that stores the packet identifier and the state of an entry.
func StateOp(clientID string, e *session.Entry) kv.Op { return StateOpIn(Space(clientID), e) }

// EndOps returns the Ops that delete an entry.
func EndOps(clientID string, e *session.Entry) []kv.Op {
	return AppendEndOps(make([]kv.Op, 0, 2), Space(clientID), e)
}

// ReceivedOp returns the Op that stores the packet identifier of a QoS 2 message from the client,
// or deletes it unless taken is set.
func ReceivedOp(clientID string, packetID uint16, taken bool) kv.Op {
	op := kv.Op{Space: Space(clientID), Key: receivedKey(packetID)}
	if taken {
		op.Value = []byte{}
	}
	return op
}

// SubscriptionOp returns the Op that stores the record of a subscription, or deletes it if value is
// nil.
func SubscriptionOp(clientID, filter string, value []byte) kv.Op {
	key := append([]byte{SubscriptionPrefix}, filter...)
	return kv.Op{Space: Space(clientID), Key: key, Value: value}
}

// PositionOp returns the Op that stores a position in the fan-out log.
func PositionOp(space string, position uint64) kv.Op {
	value := codec.AppendUint(record.Append(make([]byte, 0, 8)), position)
	return kv.Op{Space: space, Key: PositionKey, Value: value}
}

// BacklogOp returns the Op that describes the entries which are only in a shared store, so that a
// successor need not read them. paged may be nil.
func BacklogOp(clientID string, b *fsm.Backlog, paged *session.Paged) kv.Op {
	value := record.New()
	for _, n := range []uint64{b.LastPaged, b.InDoubt, b.Newer, b.Older, uint64(b.Since)} {
		value = codec.AppendUint(value, n)
	}
	value = codec.AppendBool(value, paged != nil)
	if paged != nil {
		value = record.AppendPaged(value, paged)
	}
	if b.GroupInDoubt != 0 {
		value = codec.AppendUint(value, b.GroupInDoubt)
	}
	return kv.Op{Space: Space(clientID), Key: backlogKey, Value: value}
}

// FenceOf returns the Fence with which the owner node of a session writes to the shared store. The
// Fence grows with every move, because each has a new epoch, and with every failover. placed may be
// nil.
func FenceOf(placed *fsm.Placement) kv.Fence {
	if placed == nil {
		return kv.Fence{}
	}
	return kv.Fence{Epoch: placed.MovedEpoch, Step: placed.FailoverIndex}
}
