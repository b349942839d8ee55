package sessionkv

import (
	"bytes"
	"encoding/binary"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The files spool_*.go write queues to a store so that they can be read again page by page, and
// store a body once however many sessions wait for it.
//
// In the Storage of a single broker, an entry is a record under the key "q" + number in the Space
// of its session. A body that several entries share is under the ID of its message in
// kv.SpaceBodies. It is written before the first of them and deleted after the last. The references
// are counted in memory only, and again after each start; see [Uncounted].
//
// A node with sessions in the replicated log has [Runs] on its disk, which a [Spool] fills from
// the replicated state.
//
// Package session decides which entries are in memory, and the engine when they are read.

// This file writes and reads the records of a queue in the Space of its session. Package sessionkv
// lists them.

func numberKey(kind byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, 9), kind), n)
}

func receivedKey(id uint16) []byte { return binary.BigEndian.AppendUint16([]byte{'r'}, id) }

// StateOpIn returns the Op that stores the packet identifier and the state of an entry.
func StateOpIn(space string, e *session.Entry) kv.Op {
	v := codec.AppendUint(record.Append(make([]byte, 0, 8)), uint64(e.PacketID))
	return kv.Op{Space: space, Key: numberKey('p', e.Seq), Value: append(v, byte(e.State))}
}

// AppendEndOps appends the Ops that delete an entry.
func AppendEndOps(ops []kv.Op, space string, e *session.Entry) []kv.Op {
	ops = append(ops, kv.Op{Space: space, Key: numberKey('q', e.Seq)})
	if e.PacketID != 0 {
		ops = append(ops, kv.Op{Space: space, Key: numberKey('p', e.Seq)})
	}
	return ops
}

// QueueReader reads the records of one session in a Storage, in the order of their keys.
type QueueReader struct {
	Sent map[uint64]session.Entry // the records "p", which come before the records "q"
	// Entry and Received get the messages in their order, and the packet identifiers of the
	// client's QoS 2 messages. Other gets all other records.
	Entry    func(e session.Entry)
	Received func(packetID uint16)
	Other    func(key, value []byte, r *codec.Reader) error

	InDoubt uint64 // the record "d"
	Missing int    // during Entry, the size of a body that the entry shares and lacks
}

// Read reads one record. It ignores one that is damaged, and returns the error.
func (q *QueueReader) Read(key, value []byte) error {
	switch {
	case len(key) == 0:
		return codec.ErrMalformed
	case len(key) == 3 && key[0] == 'r':
		q.Received(binary.BigEndian.Uint16(key[1:]))
		return nil
	case len(key) == 9 && key[0] == 'b': // a list of release 0.8 whose broadcasts were all missing
		return nil
	}
	value = bytes.Clone(value) // the entries refer to the copy
	if key[0] == 'q' && len(key) == 9 {
		return q.readEntry(value)
	}
	r, err := record.Open(value)
	if err != nil {
		return err
	}
	switch {
	case key[0] == 'p' && len(key) == 9:
		sent := session.Entry{PacketID: uint16(r.Uint()), State: session.State(r.Byte())}
		if r.Err() == nil {
			if q.Sent == nil {
				q.Sent = make(map[uint64]session.Entry)
			}
			q.Sent[binary.BigEndian.Uint64(key[1:])] = sent
		}
	case bytes.Equal(key, InDoubtKey):
		q.InDoubt = r.Uint()
	default:
		if err := q.Other(key, value, r); err != nil {
			return err
		}
	}
	return r.Err()
}

func (q *QueueReader) readEntry(value []byte) error {
	e, missing, err := ReadEntry(value)
	if err != nil {
		return err
	}
	if sent, ok := q.Sent[e.Seq]; ok {
		e.PacketID, e.State = sent.PacketID, sent.State
	} else if e.Seq <= q.InDoubt && e.State == session.Queued {
		e.PossiblyDelivered = true
	}
	q.Missing = missing
	q.Entry(e)
	return nil
}
