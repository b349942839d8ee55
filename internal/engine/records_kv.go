package engine

import (
	"encoding/binary"
	"fmt"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// queueReader reads the records of one session in a Storage, in the order of their keys.
type queueReader struct {
	sent map[uint64]core.Entry // the records "p", which come before the records "q"
	// entry and received get the messages in their order, and the packet identifiers of the
	// client's QoS 2 messages. other gets all other records.
	entry    func(e core.Entry)
	received func(packetID uint16)
	other    func(key, value []byte, r *codec.Reader) error
}

// read reads one record. It ignores one that is damaged, and returns the error.
func (q *queueReader) read(key, value []byte) error {
	switch {
	case len(key) == 0:
		return codec.ErrMalformed
	case len(key) == 3 && key[0] == 'r':
		q.received(binary.BigEndian.Uint16(key[1:]))
		return nil
	}
	r, err := record.Open(append([]byte(nil), value...)) // the entries refer to the copy
	if err != nil {
		return err
	}
	switch {
	case key[0] == 'p' && len(key) == 9:
		sent := core.Entry{PacketID: uint16(r.Uint()), State: core.State(r.Byte())}
		if r.Err() == nil {
			if q.sent == nil {
				q.sent = make(map[uint64]core.Entry)
			}
			q.sent[binary.BigEndian.Uint64(key[1:])] = sent
		}
	case key[0] == 'q' && len(key) == 9:
		if e := record.ReadEntry(r); r.Err() == nil {
			if sent, ok := q.sent[e.Seq]; ok {
				e.PacketID, e.State = sent.PacketID, sent.State
			}
			q.entry(e)
		}
	default:
		if err := q.other(key, value, r); err != nil {
			return err
		}
	}
	return r.Err()
}

func errUnknownKey(key []byte) error { return fmt.Errorf("%w: key %q", codec.ErrMalformed, key) }
