package sessionkv

import (
	"encoding/binary"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A record of this package starts with one of these, in place of the version of package record.
const (
	version      = 2 // the time of arrival, the size of a shared body and the entry follow
	timedVersion = 4 // the same without the time, which a timed message has itself
)

// entryKey returns the key of an entry in the Space of its session.
func entryKey(seq uint64) []byte { return numberKey('q', seq) }

func bodyKey(id session.ID) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Origin), id.Number)
}

// SpoolEntryOp returns the Op that stores an entry, without its body if that is shared.
func SpoolEntryOp(space string, e *session.Entry) kv.Op {
	return kv.Op{Space: space, Key: entryKey(e.Seq), Value: appendEntry(nil, e)}
}

// SharingEntryOp is SpoolEntryOp for an entry as ReadEntry has returned it, with the size of the
// body that the entry lacks.
func SharingEntryOp(space string, e *session.Entry, missing int) kv.Op {
	return kv.Op{Space: space, Key: entryKey(e.Seq), Value: appendRecord(nil, e, missing)}
}

// appendEntry returns a new slice with prefix and the record of an entry.
func appendEntry(prefix []byte, e *session.Entry) []byte {
	if e.SharesBody {
		return appendRecord(prefix, e, len(e.Msg.Payload))
	}
	return appendRecord(prefix, e, 0)
}

// appendRecord is appendEntry with the size of the shared body, which is 0 if there is none.
func appendRecord(prefix []byte, e *session.Entry, shared int) []byte {
	m := *e.Msg
	if shared > 0 {
		m.Payload = nil
	}
	b := make([]byte, 0, 64+len(m.TopicName)+len(m.Publisher)+len(m.User)+len(m.Payload))
	b = append(b, prefix...)
	if m.IsTimed() {
		b = append(b, timedVersion)
	} else {
		b = codec.AppendUint(append(b, version), uint64(m.ArrivedAt())>>session.ArrivalShift)
	}
	b = codec.AppendUint(b, uint64(shared))
	return record.AppendMessage(record.AppendEntryHead(b, e), &m)
}

// ReadEntry reads a record of SpoolEntryOp, or an entry in a record of package record. The entry
// refers to value. If it shares its body, it has no payload yet, and missing is the size of that.
func ReadEntry(value []byte) (e session.Entry, missing int, err error) {
	if len(value) == 0 || value[0] != version && value[0] != timedVersion {
		r, err := record.Open(value)
		if err != nil {
			return e, 0, err
		}
		e = record.ReadEntry(r)
		return e, 0, r.Err()
	}
	r := codec.NewReader(value[1:])
	var arrived uint64
	if value[0] == version {
		arrived = r.Uint()
	}
	shared := r.Uint32()
	e = record.ReadEntry(r)
	if !e.Msg.IsTimed() {
		e.Msg.SetArrivedAt(int64(arrived << session.ArrivalShift))
	}
	e.SharesBody = shared > 0
	return e, int(shared), r.Err()
}

// InDoubtKey is the key, in the Space of a session, of the number of the last entry that the
// broker may have sent before it crashed. It comes before the keys of the entries.
var InDoubtKey = []byte{'d'}

// InDoubtOp returns the Op that stores that number.
func InDoubtOp(space string, seq uint64) kv.Op {
	return kv.Op{Space: space, Key: InDoubtKey, Value: codec.AppendUint(record.New(), seq)}
}
