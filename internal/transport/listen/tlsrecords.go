package listen

import (
	"encoding/binary"
	"net"
	"time"
)

// Small devices have a buffer of 1 or 2 kB for the records of TLS, and say so in their ClientHello.
// Package tls ignores that, and offers no limit. But it makes one record of each small write. So
// the limit is kept by writing in pieces, although the server cannot confirm it to the client.

// The limits of RFC 8449 for the plaintext in a record.
const (
	MinRecordSize = 64
	MaxRecordSize = 16 << 10
)

const (
	recordHeader           = 5
	recordChangeCipherSpec = 20
	recordHandshake        = 22

	extensionMaxFragmentLength = 1  // RFC 6066
	extensionRecordSizeLimit   = 28 // RFC 8449

	// maxHello is how much of a ClientHello is searched for these.
	maxHello = 32 << 10
)

// recordState is what a connection knows about the records below its tls.Conn.
type recordState struct {
	hello []byte // what has arrived, until the ClientHello is complete
	place *place // in the handshakeLine, or nil
	// arriving is when bytes of an incomplete record have last arrived, or zero. It belongs to
	// the reader.
	arriving time.Time
	// These are set during the handshake. size is the limit for a record, or 0.
	size                            int32
	greeted, ignoreHello, encrypted bool
}

// hasRecords is a connection below a tls.Conn of this package.
type hasRecords interface{ recordState() *recordState }

// LimitRecords limits the plaintext in each record to size bytes, or to less if the client asks for
// that. MaxRecordSize means no limit, whatever the client asks for. It must be called from
// GetConfigForClient with the Conn of the ClientHelloInfo, and has an effect only on the listeners
// of this package.
func LimitRecords(nc net.Conn, size int) {
	if c, ok := nc.(hasRecords); ok {
		s := c.recordState()
		if size >= MaxRecordSize {
			s.ignoreHello = true
		} else {
			s.limit(size)
		}
	}
}

func (s *recordState) limit(size int) {
	if size > 0 && size < MaxRecordSize && (s.size == 0 || size < int(s.size)) {
		s.size = int32(max(size, MinRecordSize)) //nolint:gosec // checked above
	}
}

// piece returns how many bytes may be written at once, at most n.
func (s *recordState) piece(n int) int {
	if s.size == 0 {
		return n
	}
	return min(n, int(s.size))
}

// received is called with the bytes of each read during the handshake.
func (s *recordState) received(b []byte) {
	if !s.greeted && len(s.hello) < maxHello {
		s.hello = append(s.hello, b...)
	}
}

// greet is called when the ClientHello is complete.
func (s *recordState) greet() {
	if !s.ignoreHello {
		s.limit(askedRecordSize(s.hello))
	}
	s.greeted = true
	s.hello = nil
}

// write writes records of the handshake, or later ones.
func (s *recordState) write(below net.Conn, b []byte) (int, error) {
	s.leaveLine()
	if _, err := below.Write(s.split(b)); err != nil {
		return 0, err // package tls writes nothing after an error
	}
	return len(b), nil
}

// split divides the records in b that are too large and not encrypted, such as that with the
// certificates in TLS 1.2. In TLS 1.3 they are encrypted, and stay as they are.
func (s *recordState) split(b []byte) []byte {
	if s.size == 0 || s.encrypted {
		return b
	}
	var out []byte
	for len(b) >= recordHeader && b[0] == recordHandshake {
		head := b[:3]
		rest := fields(b[3:])
		for body := rest.vector(2); len(body) > 0; {
			part := body.take(s.piece(len(body)))
			out = binary.BigEndian.AppendUint16(append(out, head...), uint16(len(part))) //nolint:gosec // at most size
			out = append(out, part...)
		}
		b = rest
	}
	s.encrypted = len(b) > 0 && b[0] == recordChangeCipherSpec
	return append(out, b...)
}

// askedRecordSize returns the limit in the records of a ClientHello, or 0.
func askedRecordSize(records fields) (size int) {
	var hello fields
	for len(records) > 0 && records.take(3).number(1) == recordHandshake {
		hello = append(hello, records.vector(2)...)
	}
	hello.take(4 + 2 + 32) // type and length, version, random
	hello.vector(1)        // session ID
	hello.vector(2)        // cipher suites
	hello.vector(1)        // compression methods
	for extensions := hello.vector(2); len(extensions) > 0; {
		kind := extensions.take(2).number(2)
		value := extensions.vector(2)
		switch kind {
		case extensionRecordSizeLimit: // it has precedence, and in TLS 1.3 counts the record's type
			size = value.number(2)
			if size >= MaxRecordSize {
				return 0
			}
			return size - 1
		case extensionMaxFragmentLength:
			if code := value.number(1); code >= 1 && code <= 4 {
				size = 256 << code
			}
		}
	}
	return size
}

// fields is bytes in the encoding of TLS. Its methods return what there is if bytes are missing.
type fields []byte

func (f *fields) take(n int) (taken fields) {
	n = min(n, len(*f))
	taken = (*f)[:n]
	*f = (*f)[n:]
	return taken
}

// vector takes a field that starts with its length in so many bytes.
func (f *fields) vector(width int) fields { return f.take(f.take(width).number(width)) }

// number returns the number in the first bytes.
func (f fields) number(width int) (n int) {
	for _, b := range f.take(width) {
		n = n<<8 | int(b)
	}
	return n
}
