package sessionkv

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Will is what is stored of a will.
type Will struct {
	packets.Will
	Delay     time.Duration // in whole seconds
	Principal string        // the stored name of the client's principal, or ""
	// IsUser says that the principal was authenticated. Releases before 0.11 ignore it.
	IsUser bool
}

// Encode returns the record of the will, as a claim has it.
func (w *Will) Encode() []byte {
	b := codec.AppendUint(record.New(), uint64(w.Delay/time.Second))
	flags := byte(w.QoS)
	if w.Retain {
		flags |= record.FlagRetain
	}
	b = codec.AppendBytes(codec.AppendString(append(b, flags), w.TopicName), w.Payload)
	interval, expires := w.Properties.MessageExpiryInterval.Get()
	b = codec.AppendUint(codec.AppendBool(b, expires), uint64(interval))
	b = codec.AppendString(record.AppendProperties(b, &w.Properties), w.Principal)
	if w.IsUser {
		b = codec.AppendBool(b, true)
	}
	return b
}

// DecodeWill reads the result of Encode.
func DecodeWill(encoded []byte) (w Will, err error) {
	r, err := record.Open(encoded)
	if err != nil {
		return w, err
	}
	w.Delay = time.Duration(r.Uint32()) * time.Second
	flags := r.Byte()
	w.QoS, w.Retain = packets.QoS(flags&3), flags&record.FlagRetain != 0
	w.TopicName = r.String()
	w.Payload = append([]byte(nil), r.Bytes()...)
	expires, interval := r.Bool(), r.Uint32()
	w.Properties = *record.ReadProperties(r)
	if expires {
		w.Properties.MessageExpiryInterval = packets.Some(interval)
	}
	if r.More() { // earlier versions did not write it
		w.Principal = r.String()
	}
	w.IsUser = r.More() && r.Bool()
	return w, r.Err()
}

// WillRecord is a will in the Storage of a single broker.
type WillRecord struct {
	Number   uint64
	ClientID string
	Due      int64  // in Unix nanoseconds, or 0 while the client is connected
	Encoded  []byte // see Will.Encode
}

// WillKey returns the key of the will with a number.
func WillKey(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }

// Op returns the Op that stores the will.
func (w *WillRecord) Op() kv.Op {
	v := codec.AppendUint(codec.AppendString(record.New(), w.ClientID), uint64(w.Due))
	v = codec.AppendBytes(v, w.Encoded)
	return kv.Op{Space: kv.SpaceWills, Key: WillKey(w.Number), Value: v}
}

// ReadWillRecord reads what Op has stored.
func ReadWillRecord(key, value []byte) (WillRecord, error) {
	if len(key) != 8 {
		return WillRecord{}, ErrUnknownKey(key)
	}
	r, err := record.Open(value)
	if err != nil {
		return WillRecord{}, err
	}
	w := WillRecord{
		Number: binary.BigEndian.Uint64(key), ClientID: r.String(), Due: int64(r.Uint()),
		Encoded: bytes.Clone(r.Bytes()),
	}
	return w, r.Err()
}
