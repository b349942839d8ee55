package record

import (
	"bytes"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Bits of the first byte of an entry. Bits 0 and 1 are its QoS, and bits 4 and 5 its state.
const (
	flagFresh             = 1 << 3
	flagPossiblyDelivered = 1 << 6
	flagRedelivered       = 1 << 7
)

// sourceShift is the place of an entry's Source in the number that has its packet identifier. That
// is written at any level, since earlier versions ignore these bits.
const sourceShift = 16

// flagListed is in that number too, above the Source.
const flagListed = 1 << 24

// AppendEntry appends an entry of a session's queue.
func AppendEntry(b []byte, e *session.Entry) []byte {
	return AppendMessage(AppendEntryHead(b, e), e.Msg)
}

// AppendEntryHead appends an entry without its message.
func AppendEntryHead(b []byte, e *session.Entry) []byte {
	flags := byte(e.QoS) | byte(e.State)<<4
	if e.Retain {
		flags |= FlagRetain
	}
	if e.PossiblyDelivered {
		flags |= flagPossiblyDelivered
	}
	if e.Fresh {
		flags |= flagFresh
	}
	if e.Redelivered {
		flags |= flagRedelivered
	}
	b = append(b, flags)
	b = codec.AppendUint(b, e.Seq)
	number := uint64(e.PacketID) | uint64(e.Source)<<sourceShift
	if e.Listed {
		number |= flagListed
	}
	b = codec.AppendUint(b, number)
	b = codec.AppendString(b, e.Share)
	b = codec.AppendUint(b, uint64(len(e.SubIDs)))
	for _, id := range e.SubIDs {
		b = codec.AppendUint(b, uint64(id))
	}
	return b
}

// ReadEntry reads what AppendEntry wrote. The payload may refer to the record.
func ReadEntry(r *codec.Reader) session.Entry {
	e := ReadEntryHead(r)
	m := ReadMessage(r)
	// Names and properties are copies. If the payload kept the record, they would be in memory
	// twice.
	const worthCopying = 1 << 10
	if m.Memory()-len(m.Payload) > worthCopying {
		m.Payload = bytes.Clone(m.Payload)
	}
	e.Msg = m
	return e
}

// ReadEntryHead reads what AppendEntryHead wrote.
func ReadEntryHead(r *codec.Reader) (e session.Entry) {
	flags := r.Byte()
	e.QoS = packets.QoS(flags & 3)
	e.State = session.State(flags >> 4 & 3)
	e.Retain, e.Fresh = flags&FlagRetain != 0, flags&flagFresh != 0
	e.PossiblyDelivered = flags&flagPossiblyDelivered != 0
	e.Redelivered = flags&flagRedelivered != 0
	e.Seq = r.Uint()
	number := r.Uint()
	e.PacketID = uint16(number)
	e.Source = session.Source(number >> sourceShift)
	e.Listed = number&flagListed != 0
	e.Share = r.String()
	for range r.Count() {
		e.SubIDs = append(e.SubIDs, r.Uint32())
	}
	return e
}
