package wire

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/packets"
)

// Reader cuts the stream of one connection into packets. One goroutine uses it.
type Reader struct {
	nc   net.Conn
	raw  *rawReader // nil unless nc is a socket of package net
	pool *outbox.Pool

	buf  []byte // nil while the connection is idle
	r, w int    // the unread bytes are buf[r:w]
	// busy reports that the last read has filled a small buffer. It is used only where the buffer
	// is kept while reading blocks.
	busy bool
	// scale is how many times the size of a new buffer is doubled; see adaptScale.
	scale uint8

	// V31 is set for a client that speaks MQTT 3.1, which has a DUP flag where later versions
	// have reserved ones.
	V31 bool
	// MaxPacket is the largest packet accepted, in bytes, fixed header included. It may be
	// changed between packets.
	MaxPacket uint32
	// Traffic counts the packets that Next has returned. Whoever reads it may set it back
	// after Release.
	Traffic outbox.Traffic
}

// rawReader reads from the descriptor of a socket of package net.
type rawReader struct {
	r    *Reader
	conn syscall.RawConn
	try  func(fd uintptr) bool // tryRead, which would otherwise be allocated for each call
	n    int                   // the result of the last call of tryRead
	err  error
}

// NewReader returns a Reader of nc that borrows its buffers from pool.
func NewReader(nc net.Conn, pool *outbox.Pool, maxPacket int) *Reader {
	r := new(Reader)
	r.Init(nc, pool, maxPacket)
	return r
}

// Init is NewReader for a Reader that is a part of another struct. It must not be copied then.
func (r *Reader) Init(nc net.Conn, pool *outbox.Pool, maxPacket int) {
	*r = Reader{nc: nc, pool: pool}
	r.MaxPacket = uint32(min(maxPacket, math.MaxInt32)) //nolint:gosec // it is not negative
	if conn := rawConn(nc); conn != nil {
		r.raw = &rawReader{r: r, conn: conn}
		r.raw.try = r.raw.tryRead
	}
}

// Fill waits for more bytes and reads them. It returns io.EOF at the end of the stream,
// io.ErrUnexpectedEOF if that is in the middle of a packet, and os.ErrDeadlineExceeded
// (wrapped) after the connection's read deadline, upon which it may be called again.
func (r *Reader) Fill() error {
	if s := r.raw; s != nil {
		s.n = 0
		s.err = nil
		err := s.conn.Read(s.try)
		return r.filled(s.n, cmp.Or(err, s.err))
	}
	if p, ok := r.nc.(poll.Conn); ok {
		for {
			if err := p.AwaitRead(); err != nil {
				return err
			}
			if n, err := r.fillPolled(p); n > 0 || err != nil {
				return err
			}
		}
	}
	r.makeRoom()
	n, err := r.nc.Read(r.buf[r.w:])
	r.busy = n >= outbox.SmallChunk/2
	return r.filled(n, err)
}

// fillPolled reads once without waiting. It keeps no buffer if nothing has arrived.
func (r *Reader) fillPolled(p poll.Conn) (int, error) {
	r.makeRoom()
	n, err := p.TryRead(r.buf[r.w:])
	err = r.filled(n, err)
	if n == 0 {
		r.Release()
	}
	return n, err
}

// filled handles the result of a read, and returns its error.
func (r *Reader) filled(n int, err error) error {
	r.w += n
	switch {
	case n > 0:
		return nil // the data is handled first; the next read returns the error again
	case errors.Is(err, io.EOF) && r.w > r.r:
		return io.ErrUnexpectedEOF
	}
	return err
}

// FillArrived is Fill that does not wait for what has not arrived: it returns how many bytes
// it has read, 0 if there were none. What has arrived on a connection that is no socket can
// only be known by waiting, which quiet bounds; the connection's read deadline is another one
// then.
func (r *Reader) FillArrived(quiet time.Duration) (n int, err error) {
	if p, ok := r.nc.(poll.Conn); ok {
		return r.fillPolled(p)
	}
	if s := r.raw; s != nil {
		s.n = 0
		s.err = nil
		err = s.conn.Control(func(fd uintptr) { s.try(fd) })
		return s.n, r.filled(s.n, cmp.Or(err, s.err))
	}
	// A read does not look for bytes after its deadline, which on a busy machine may pass before
	// the read starts. So there are two.
	if n, err := r.fillWithin(quiet / 2); n > 0 || err != nil {
		return n, err
	}
	return r.fillWithin(quiet / 2)
}

func (r *Reader) fillWithin(limit time.Duration) (n int, err error) {
	before := r.w - r.r
	for end := time.Now().Add(limit); ; {
		if err := r.nc.SetReadDeadline(end); err != nil {
			return 0, err
		}
		err := r.Fill()
		switch {
		case err == nil:
			return r.w - r.r - before, nil
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return 0, err
		case !time.Now().Before(end):
			return 0, nil
		}
	}
}

// IsSocket reports whether the connection is a socket, whose methods do not block but to read
// and write.
func (r *Reader) IsSocket() bool {
	_, polled := r.nc.(poll.Conn)
	return polled || r.raw != nil
}

// Buffered returns how many bytes have been read that make no packet yet.
func (r *Reader) Buffered() int { return r.w - r.r }

// BufferSize returns the memory that the Reader keeps for these bytes.
func (r *Reader) BufferSize() int { return len(r.buf) }

// makeRoom provides space after the unread bytes. The buffer grows with the data that has arrived,
// and not with the length that a packet announces.
func (r *Reader) makeRoom() {
	switch {
	case r.buf == nil:
		b := r.pool.Get(r.firstSize())
		r.buf = b[:cap(b)]
		r.r = 0
		r.w = 0
	case r.r == r.w:
		r.r, r.w = 0, 0
	case r.w < len(r.buf):
	default:
		r.moveTo(max(r.Growth(), min(len(r.buf), outbox.MaxChunk), r.firstSize()))
	}
}

// moveTo moves the unread bytes to the start of a buffer with at least size bytes.
func (r *Reader) moveTo(size int) {
	old := r.buf
	if size != len(old) {
		b := r.pool.Get(size)
		r.buf = b[:cap(b)]
		defer r.pool.Put(old)
	}
	r.w = copy(r.buf, old[r.r:r.w])
	r.r = 0
}

// Growth returns how many bytes the next read allocates for a packet that is incomplete, or 0 if
// the buffer has space.
func (r *Reader) Growth() int {
	unread := r.w - r.r
	if r.w < len(r.buf) || unread <= min(len(r.buf), outbox.MaxChunk)/2 {
		return 0
	}
	if 2*unread <= outbox.MaxChunk {
		return 2 * len(r.buf)
	}
	h, err := packets.ParseFixedHeader(r.buf[r.r:r.w])
	size := h.Size + h.Remaining
	if err != nil || size <= unread {
		return 2 * unread
	}
	// The pool has no such buffers. So there are few steps, and the last one fits exactly.
	for size > 4*unread {
		size = (size + 3) / 4
	}
	return max(size, outbox.MaxChunk)
}

func (r *Reader) firstSize() int {
	switch {
	case r.IsSocket():
		return outbox.LargeChunk << r.scale
	case r.busy:
		return outbox.LargeChunk
	}
	return outbox.SmallChunk // small, because it is kept while reading blocks
}

// adaptScale chooses the size of the next buffers from the packets in Traffic. One read should
// return many packets, so that one write can pass them on. But other connections wait while they
// are handled. So the buffer is larger than usual only if the packets are large.
func (r *Reader) adaptScale() {
	const (
		manyPackets, manyLimit = 32, 256 << 10
		fewPackets             = 2
	)
	if r.Traffic.Packets == 0 {
		return
	}
	mean := int(min(r.Traffic.Bytes/r.Traffic.Packets, outbox.MaxChunk))
	size := max(min(manyPackets*mean, manyLimit), min(fewPackets*mean, outbox.MaxChunk))
	r.scale = 0
	for outbox.LargeChunk<<r.scale < size {
		r.scale++
	}
}

// Next returns the next whole packet's header and body, and whether there was one. The body
// is valid until the next call of Fill or Release, unless Disown says otherwise.
func (r *Reader) Next() (h packets.FixedHeader, body []byte, ok bool, err error) {
	if r.V31 {
		h, err = packets.ParseFixedHeaderV31(r.buf[r.r:r.w])
	} else {
		h, err = packets.ParseFixedHeader(r.buf[r.r:r.w])
	}
	if err == packets.ErrIncomplete { //nolint:errorlint // the hot path; ParseFixedHeader returns it as it is
		return h, nil, false, nil
	}
	if err != nil {
		return h, nil, false, err
	}
	size := h.Size + h.Remaining
	if int64(size) > int64(r.MaxPacket) {
		return h, nil, false, &packets.Error{
			Code: packets.PacketTooLarge, Packet: h.Type, Field: "Remaining Length",
			Problem: "packet is larger than this server's Maximum Packet Size",
			Clause:  "MQTT-3.2.2-15",
		}
	}
	if r.w-r.r < size {
		return h, nil, false, nil
	}
	r.Traffic.Add(r.buf[r.r], size)
	body = r.buf[r.r+h.Size : r.r+size : r.r+size]
	r.r += size
	return h, body, true, nil
}

// NextAck is Next for an acknowledgement of type t that has nothing but a valid packet identifier,
// which it returns. If anything else comes next, it returns 0 and takes nothing.
func (r *Reader) NextAck(t packets.Type) (id uint16) {
	const size = 4
	first := byte(t) << 4
	if t == packets.TypePubRel {
		first |= 2 // [MQTT-3.6.1-1]
	}
	b := r.buf[r.r:r.w]
	if len(b) < size || b[0] != first || b[1] != size-2 {
		return 0
	}
	id = binary.BigEndian.Uint16(b[2:])
	if id != 0 {
		r.Traffic.Add(first, size)
		r.r += size
	}
	return id
}

// Disown reports whether the body that Next has just returned stays valid forever. That is so for a
// packet that has a buffer of its own, which the Reader then forgets.
func (r *Reader) Disown(body []byte) bool {
	const longestHeader = 5
	if len(body) <= outbox.MaxChunk || r.r < r.w || len(r.buf) > len(body)+longestHeader {
		return false
	}
	r.forget()
	return true
}

func (r *Reader) forget() {
	r.buf = nil
	r.r = 0
	r.w = 0
}

// Release gives the buffer back if it holds no bytes. If it holds few, and more have not arrived,
// they move to a smaller one.
func (r *Reader) Release() {
	r.adaptScale()
	switch unread := r.w - r.r; {
	case r.buf == nil:
	case unread == 0:
		r.pool.Put(r.buf)
		r.forget()
	case r.w < len(r.buf) && len(r.buf) > max(4*unread, outbox.LargeChunk):
		r.moveTo(max(2*unread, outbox.LargeChunk))
	}
}

// Close gives the buffer back, whatever it holds. The connection is not closed.
func (r *Reader) Close() {
	r.r = r.w
	r.Release()
}
