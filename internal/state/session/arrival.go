package session

import (
	"encoding/binary"
)

// Each message has its time of arrival. That time is encoded with the message wherever it is stored
// or sent, and the message is called timed. A message from before format level 5, or from an
// import, is not timed, and stays so. So the encoding of a message never changes.

// ArrivalShift is the number of low bits that a time of arrival in nanoseconds does not have.
const ArrivalShift = 22

// arrival is a time in units of 2^22 ns, about 4 ms. Its five bytes fit into the padding of a
// Message, and last until the year 2116.
type arrival [5]byte

// set writes in place. A copy of bytes that were just written one by one would stall the processor.
func (a *arrival) set(nano int64) {
	t := nano >> ArrivalShift
	binary.LittleEndian.PutUint32(a[:], uint32(t))
	a[4] = byte(t >> 32)
}

// ArrivedAt returns the time of arrival in Unix nanoseconds. For a timed message, that is when the
// broker got it from its publisher. For another one it is when this node got it, or 0 if it was
// read from bytes that lack the time.
func (m *Message) ArrivedAt() int64 {
	t := int64(binary.LittleEndian.Uint32(m.arrived[:])) | int64(m.arrived[4])<<32
	return t << ArrivalShift
}

// SetArrivedAt sets the time of arrival of a message that no session has yet.
func (m *Message) SetArrivedAt(nano int64) { m.arrived.set(nano) }

// IsTimed reports whether the time of arrival is encoded with the message.
func (m *Message) IsTimed() bool { return m.flags&flagTimed != 0 }

// SetTimed says whether a message that no session has yet is timed.
func (m *Message) SetTimed(timed bool) {
	m.flags &^= flagTimed
	if timed {
		m.flags |= flagTimed
	}
}
