//go:build linux

package load

import "encoding/binary"

// Every payload begins with a header that says what the message is:
//
//	0  phase      1 byte   messages of another phase are ignored
//	1  publisher  3 bytes
//	4  sequence   4 bytes
//	8  timestamp  8 bytes  nanoseconds, when the message was meant to be sent
//
// The rest is filler that depends on its position only.
const headerSize = 16

func putHeader(b []byte, phase byte, publisher, seq uint32, ts int64) {
	binary.BigEndian.PutUint32(b, uint32(phase)<<24|publisher)
	binary.BigEndian.PutUint32(b[4:], seq)
	binary.BigEndian.PutUint64(b[8:], uint64(ts))
}

func header(b []byte) (phase byte, publisher, seq uint32, ts int64) {
	w := binary.BigEndian.Uint32(b)
	return byte(
			w >> 24,
		), w & 0xFFFFFF, binary.BigEndian.Uint32(b[4:]), int64(
			binary.BigEndian.Uint64(b[8:]),
		)
}

func filler(i int) byte { return byte(i*7 + 3) }

func newPayload(size int) []byte {
	b := make([]byte, size)
	for i := headerSize; i < size; i++ {
		b[i] = filler(i)
	}
	return b
}

// intact checks a payload's length and, cheaply, its ends.
func intact(b []byte, size int) bool {
	return len(b) == size && (size == headerSize ||
		b[headerSize] == filler(headerSize) && b[size-1] == filler(size-1))
}
