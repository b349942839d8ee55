package backup

import "encoding/binary"

// fields reads the fields of a chunk. Beyond its end it returns zeros, and sets short.
type fields struct {
	rest  []byte
	short bool
}

// bytes returns the next n bytes, without copying them.
func (f *fields) bytes(n uint32) []byte {
	if uint64(n) > uint64(len(f.rest)) {
		f.rest = nil
		f.short = true
		return make([]byte, min(n, 8))
	}
	b := f.rest[:n:n]
	f.rest = f.rest[n:]
	return b
}

func (f *fields) byte() byte           { return f.bytes(1)[0] }
func (f *fields) uint16() uint32       { return uint32(binary.BigEndian.Uint16(f.bytes(2))) }
func (f *fields) uint32() uint32       { return binary.BigEndian.Uint32(f.bytes(4)) }
func (f *fields) text(n uint32) string { return string(f.bytes(n)) }
