//go:build linux

package load

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"net"
)

// A tunnel carries a client's packets over TLS, WebSocket or both, on the event loop.
type tunnel struct {
	c *client

	tls       *tls.Conn // nil without TLS
	socket    socket
	handshake func() (waits bool) // continues the TLS handshake; nil once that has ended
	abort     func()

	websocket bool
	upgraded  bool
	frames    []byte // the beginning of a WebSocket frame, or of the HTTP response
	packets   []byte // the beginning of an MQTT packet
}

// socket is the connection below TLS. Only Read and Write may be called.
type socket struct {
	net.Conn
	c      *client
	unread []byte
	wait   func(struct{}) bool // suspends the handshake until there is input
}

// errNoInput makes tls.Conn.Read return. It counts as temporary, so the next call continues.
var errNoInput net.Error = &net.DNSError{Err: "no input", IsTemporary: true}

func (s *socket) Read(b []byte) (int, error) {
	for len(s.unread) == 0 {
		if s.wait == nil {
			return 0, errNoInput
		}
		if !s.wait(struct{}{}) {
			return 0, net.ErrClosed
		}
	}
	n := copy(b, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

func (s *socket) Write(b []byte) (int, error) {
	s.c.r.loop.Write(&s.c.conn, b)
	return len(b), nil
}

// open begins the handshakes. The client sends its CONNECT after the last one.
func (t *tunnel) open() {
	if t.c.r.tls == nil {
		t.upgrade()
		return
	}
	t.socket.c = t.c
	t.tls = tls.Client(&t.socket, t.c.r.tls)
	// Unlike Read, Handshake cannot continue after an error, so it runs as a coroutine.
	var err error
	next, abort := iter.Pull(func(yield func(struct{}) bool) {
		t.socket.wait = yield
		err = t.tls.Handshake()
		t.socket.wait = nil
	})
	t.handshake = func() bool {
		t.abort = nil // the handshake cannot be ended while it runs
		_, waits := next()
		if !t.c.conn.Open() {
			abort()
			return false
		}
		if waits {
			t.abort = abort
			return true
		}
		t.handshake = nil
		if err != nil {
			t.c.fail(fmt.Errorf("TLS: %w", err))
		} else {
			t.upgrade()
		}
		return false
	}
	t.handshake()
}

// close ends a TLS handshake that still waits for input.
func (t *tunnel) close() {
	if t.abort != nil {
		t.abort()
	}
}

func (t *tunnel) upgrade() {
	if !t.websocket {
		t.c.greet()
		return
	}
	t.writeStream(fmt.Appendf(nil, "GET %s HTTP/1.1\r\nHost: %s\r\nUpgrade: websocket\r\n"+
		"Connection: Upgrade\r\nSec-WebSocket-Key: bXF0dGxvYWQgbm9uY2UgIQ==\r\n"+
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n", t.c.r.cfg.Path, t.c.addr))
}

// receive handles bytes from the socket.
func (t *tunnel) receive(b []byte) {
	if t.tls == nil {
		t.readStream(b)
		return
	}
	t.socket.unread = b
	if t.handshake != nil && t.handshake() {
		return
	}
	for buf := t.c.r.decrypted[:]; t.c.conn.Open(); {
		// Read returns one record. All are handled together, so that they are acknowledged together.
		var n int
		var err error
		for err == nil && n < len(buf) {
			var more int
			more, err = t.tls.Read(buf[n:])
			n += more
		}
		t.readStream(buf[:n])
		if errors.Is(err, errNoInput) {
			return
		}
		if err != nil {
			t.c.fail(fmt.Errorf("TLS: %w", err))
		}
	}
}

// readStream handles the bytes above TLS.
func (t *tunnel) readStream(b []byte) {
	if t.websocket {
		var err error
		b, err = t.unframe(b)
		if err != nil {
			t.c.fail(fmt.Errorf("WebSocket: %w", err))
			return
		}
	}
	if len(t.packets) > 0 {
		t.packets = append(t.packets, b...)
		b = t.packets
	}
	t.packets = append(t.packets[:0], b[t.c.receive(b):]...)
}

// The first two bytes of a WebSocket frame (RFC 6455, section 5.2).
const (
	finalFrame   = 0x80
	opcodeMask   = 0x0F
	continuation = 0x0
	binaryFrame  = 0x2
	pingFrame    = 0x9
	pongFrame    = 0xA
	maskedFrame  = 0x80
	length16     = 126
	length64     = 127
)

// unframe returns the payloads of the frames that b completes.
func (t *tunnel) unframe(b []byte) ([]byte, error) {
	if len(t.frames) > 0 {
		t.frames = append(t.frames, b...)
		b = t.frames
	}
	if !t.upgraded {
		response, rest, complete := bytes.Cut(b, []byte("\r\n\r\n"))
		if !complete {
			t.frames = append(t.frames[:0], b...)
			return nil, nil
		}
		if status, _, _ := bytes.Cut(response, []byte("\r\n")); !bytes.Contains(
			status,
			[]byte(" 101"),
		) {
			return nil, fmt.Errorf("the server answers %q", status)
		}
		t.upgraded = true
		b = rest
		t.c.greet()
	}
	payloads := t.c.r.unframed[:0]
	for {
		payload, n := nextFrame(b)
		if n == 0 {
			break
		}
		switch opcode := b[0] & opcodeMask; opcode {
		case binaryFrame, continuation:
			payloads = append(payloads, payload...)
		case pingFrame:
			t.writeFrame(pongFrame, payload)
		case pongFrame:
		default:
			return nil, fmt.Errorf("frame with opcode %d", opcode)
		}
		b = b[n:]
	}
	t.frames = append(t.frames[:0], b...)
	t.c.r.unframed = payloads
	return payloads, nil
}

// nextFrame returns the payload and the size of the first frame in b, or 0 if that is incomplete.
func nextFrame(b []byte) (payload []byte, n int) {
	if len(b) < 2 {
		return nil, 0
	}
	size := uint64(b[1])
	head := 2
	switch {
	case size == length16 && len(b) >= 4:
		size = uint64(binary.BigEndian.Uint16(b[2:]))
		head = 4
	case size == length64 && len(b) >= 10:
		size = binary.BigEndian.Uint64(b[2:])
		head = 10
	}
	if size > uint64(len(b)-head) {
		return nil, 0
	}
	n = head + int(size)
	return b[head:n], n
}

// write sends MQTT packets.
func (t *tunnel) write(b []byte) {
	if t.websocket {
		t.writeFrame(binaryFrame, b)
	} else {
		t.writeStream(b)
	}
}

func (t *tunnel) writeFrame(opcode byte, payload []byte) {
	b := t.c.r.framed[:0]
	b = append(b, finalFrame|opcode)
	switch n := len(payload); {
	case n < length16:
		b = append(b, maskedFrame|byte(n))
	case n < 1<<16:
		b = binary.BigEndian.AppendUint16(append(b, maskedFrame|length16), uint16(n))
	default:
		b = binary.BigEndian.AppendUint64(append(b, maskedFrame|length64), uint64(n))
	}
	// The server has the same work with a constant mask as with a random one.
	const mask = 0x5A
	b = append(b, mask, mask, mask, mask)
	for _, c := range payload {
		b = append(b, c^mask)
	}
	t.c.r.framed = b
	t.writeStream(b)
}

func (t *tunnel) writeStream(b []byte) {
	if t.tls == nil {
		t.c.r.loop.Write(&t.c.conn, b)
	} else if _, err := t.tls.Write(b); err != nil {
		t.c.fail(fmt.Errorf("TLS: %w", err))
	}
}
