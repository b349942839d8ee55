package wire

import (
	"cmp"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// Writer writes batches to one connection. At most one goroutine uses it at a time.
type Writer struct {
	nc      net.Conn
	raw     *rawWriter               // nil unless nc is a socket of package net
	timeout atomic.Int64             // a time.Duration
	written uint32                   // up to maxUnsent
	watch   atomic.Pointer[progress] // nil until it is needed; see progress
}

// rawWriter writes to the descriptor of a socket of package net.
type rawWriter struct {
	conn syscall.RawConn
	try  func(fd uintptr) bool // tryWrite, which would otherwise be allocated for each call
	b    []byte                // its argument and its results
	n    int
	err  error
}

// TryWrite is that of poll.Conn.
func (s *rawWriter) TryWrite(b []byte) (int, error) {
	s.b = b
	s.n = 0
	s.err = nil
	err := s.conn.Write(s.try)
	s.b = nil
	return s.n, cmp.Or(err, s.err)
}

// The sizes of the parts that WriteAll writes. If the kernel does not report how much the peer has
// received, only a completed part shows progress.
const (
	largePiece = 256 << 10
	smallPiece = 16 << 10
)

// NewWriter returns a Writer to nc. timeout is how long WriteAll waits for the peer to take
// anything more, 0 forever.
func NewWriter(nc net.Conn, timeout time.Duration) *Writer {
	w := new(Writer)
	w.Init(nc, timeout)
	return w
}

// Init is NewWriter for a Writer that is a part of another struct.
func (w *Writer) Init(nc net.Conn, timeout time.Duration) {
	w.nc = nc
	w.SetTimeout(timeout)
	if conn := rawConn(nc); conn != nil {
		w.raw = &rawWriter{conn: conn}
		w.raw.try = w.raw.tryWrite
	}
}

// SetTimeout changes the timeout for later calls of WriteAll. Any goroutine may call it.
func (w *Writer) SetTimeout(d time.Duration) { w.timeout.Store(int64(d)) }

// progress returns the state of writes that wait, which most connections never need.
func (w *Writer) progress() *progress {
	if w.watch.Load() == nil {
		w.watch.CompareAndSwap(nil,
			&progress{nc: w.nc, setting: &w.timeout, socket: socketOf(w.nc)})
	}
	return w.watch.Load()
}

// maxUnsent limits what waits in the kernel. It would otherwise take megabytes for a slow client,
// which nothing can pass.
const maxUnsent = 32 << 10

// count sets that limit when the connection has written so much that it may matter.
func (w *Writer) count(batch *outbox.Batch) {
	if w.written == maxUnsent {
		return
	}
	w.written = min(w.written+min(batch.Traffic.Bytes, maxUnsent), maxUnsent)
	if w.written == maxUnsent {
		if s := socketOf(w.nc); s != nil {
			limitUnsent(s, maxUnsent)
		}
	}
}

// Try writes as much of batch as the connection takes without waiting, and reports whether
// that was all. On a connection that cannot tell, it writes nothing.
func (w *Writer) Try(batch *outbox.Batch) (all bool, err error) {
	w.count(batch)
	var to tryWriter
	if p, ok := w.nc.(poll.Conn); ok {
		to = p
	} else if w.raw != nil {
		to = w.raw
	}
	for to != nil && len(batch.Bytes) > 0 {
		n, offered, err := tryWrite(to, batch.Bytes)
		batch.Consume(n)
		if n < offered || err != nil {
			return false, err
		}
	}
	return len(batch.Bytes) == 0, nil
}

type tryWriter interface{ TryWrite([]byte) (int, error) }

// tryWrite offers the start of bufs to the connection in one write.
func tryWrite(to tryWriter, bufs [][]byte) (written, offered int, err error) {
	if len(bufs) == 1 {
		written, err = to.TryWrite(bufs[0])
		return written, len(bufs[0]), err
	}
	socket, ok := to.(poll.BuffersWriter)
	if !ok {
		return writeJoined(to.TryWrite, bufs, maxJoined)
	}
	bufs = bufs[:min(len(bufs), poll.MaxBuffers)]
	for _, b := range bufs {
		offered += len(b)
	}
	written, err = socket.TryWriteBuffers(bufs)
	return written, offered, err
}

// maxJoined is so small that the bytes still fit into an outbox.LargeChunk when TLS or WebSocket
// has encoded them.
const maxJoined = 30 << 10

// joinBuffers has the memory of writeJoined.
var joinBuffers outbox.Pool

// writeJoined calls write once with the start of bufs. If the first slice has less than limit
// bytes, it copies that many together. Otherwise the header of each large message would take a
// system call and a TCP segment of its own.
func writeJoined(write func([]byte) (int, error), bufs [][]byte, limit int,
) (written, offered int, err error) {
	b := bufs[0]
	if len(b) < limit {
		b = joinBuffers.Get(limit)
		defer joinBuffers.Put(b)
		for i := 0; i < len(bufs) && len(b) < limit; i++ {
			b = append(b, bufs[i][:min(len(bufs[i]), limit-len(b))]...)
		}
	}
	written, err = write(b)
	return written, len(b), err
}

// WriteAll writes the rest of batch, waiting for the peer. It fails with
// os.ErrDeadlineExceeded (wrapped) when the peer has taken nothing for Timeout, or at the
// time given to Finish.
func (w *Writer) WriteAll(batch *outbox.Batch) error {
	w.count(batch)
	watch := w.progress()
	piece := smallPiece
	if watch.socket != nil {
		piece = largePiece
	}
	watch.begin()
	defer watch.end()
	defer watch.writingSince.Store(0)
	for len(batch.Bytes) > 0 {
		if err := watch.extend(); err != nil {
			return err
		}
		watch.writingSince.Store(time.Now().UnixNano())
		var n int
		var err error
		if first := batch.Bytes[0]; len(batch.Bytes) == 1 || len(first) >= piece {
			n, err = w.nc.Write(first[:min(len(first), piece)])
		} else if w.raw == nil { // net.Buffers would write each slice by itself
			n, _, err = writeJoined(w.nc.Write, batch.Bytes, min(piece, maxJoined))
		} else {
			var bufs net.Buffers
			total := 0
			for _, b := range batch.Bytes {
				total += len(b)
				if total > piece && len(bufs) > 0 {
					break
				}
				bufs = append(bufs, b)
			}
			var n64 int64
			n64, err = bufs.WriteTo(w.nc)
			n = int(n64)
		}
		batch.Consume(n)
		if err != nil {
			return err
		}
	}
	return nil
}

// BlockedFor reports whether WriteAll has waited for the peer for at least d. Any goroutine may
// call it.
func (w *Writer) BlockedFor(d time.Duration) bool {
	watch := w.watch.Load()
	if watch == nil {
		return false
	}
	since := watch.writingSince.Load()
	return since != 0 && time.Now().UnixNano()-since >= int64(d)
}

// Finish makes everything that is written from now on, also by a WriteAll that is going on,
// end at a time.
func (w *Writer) Finish(at time.Time) { w.progress().finish(at) }
