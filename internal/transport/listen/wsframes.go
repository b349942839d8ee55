package listen

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/gobwas/ws"
)

// MQTT is a stream of bytes, in which the frames of WebSocket have no meaning [MQTT-6.0.0-2]. So
// frames are taken apart as their bytes arrive, in the reader's own buffer, and nothing waits for
// the end of a frame or of a message. polledWS and blockingWS share this code.

const (
	// wsPiece is the size of the largest message that is sent.
	wsPiece = 256 << 10
	// closeTimeout is how long Close waits for the client's close frame.
	closeTimeout = time.Second
)

// ErrFrame is wrapped by the errors for frames that are not allowed.
var ErrFrame = errors.New("invalid WebSocket frame")

var errText = fmt.Errorf("%w: MQTT is sent in binary frames, not as text [MQTT-6.0.0-1]", ErrFrame)

// frameDecoder decodes the frames of a client. It does no I/O.
type frameDecoder struct {
	// err is why the stream has ended: io.EOF after a close frame. status is the code for the
	// close frame that answers it.
	err     error
	control []byte // the payload of a control frame, as far as it has arrived

	left    int64   // bytes of the payload that have not arrived; 0 between frames
	mask    [4]byte // of this frame
	masked  uint8   // position in mask
	op      ws.OpCode
	state   ws.State // says whether a message is incomplete
	status  ws.StatusCode
	begun   uint8 // bytes in header
	header  [ws.MaxHeaderSize]byte
	scratch [ws.MaxHeaderSize]byte // for the library
	source  bytes.Reader           // of header
}

// ponger answers a ping.
type ponger interface{ pong(payload []byte) }

// decode replaces the bytes that have arrived by the payload in them, and returns its size. It
// ignores everything after the end of the stream.
func (d *frameDecoder) decode(b []byte, p ponger) (n int) {
	for rest := b; len(rest) > 0 && d.err == nil; {
		if d.left == 0 {
			used, complete := d.readHeader(rest)
			rest = rest[used:]
			if !complete {
				break
			}
		}
		part := rest[:min(int64(len(rest)), d.left)]
		ws.Cipher(part, d.mask, int(d.masked))
		rest = rest[len(part):]
		d.left -= int64(len(part))
		d.masked = (d.masked + uint8(len(part)%4)) % 4 //nolint:gosec // below 4
		if !d.op.IsControl() {
			n += copy(b[n:], part)
		} else {
			d.control = append(d.control, part...)
			if d.left == 0 {
				d.handleControl(p)
			}
		}
	}
	return n
}

// readHeader reads the header of a frame, or as much of it as b has. complete says that a valid
// frame has started.
func (d *frameDecoder) readHeader(b []byte) (used int, complete bool) {
	copied := copy(d.header[d.begun:], b)
	d.source.Reset(d.header[:int(d.begun)+copied])
	h, err := ws.ReadHeaderBuffer(&d.source, d.scratch[:])
	if err != nil && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
		d.begun += uint8(copied) //nolint:gosec // at most ws.MaxHeaderSize
		return copied, false
	}
	if err == nil {
		err = ws.CheckHeader(h, d.state|ws.StateServerSide)
	}
	switch {
	case err != nil:
		d.err = fmt.Errorf("%w: %w", ErrFrame, err)
		d.status = ws.StatusProtocolError
	case h.OpCode == ws.OpText:
		d.err = errText
		d.status = ws.StatusUnsupportedData
	case h.OpCode.IsControl():
	case h.Fin:
		d.state = 0
	default:
		d.state = ws.StateFragmented
	}
	d.begun = 0
	d.op = h.OpCode
	d.left = h.Length
	d.mask = h.Mask
	d.masked = 0
	return copied - d.source.Len(), d.err == nil
}

func (d *frameDecoder) handleControl(p ponger) {
	switch d.op {
	case ws.OpPing:
		p.pong(d.control)
	case ws.OpClose:
		d.err = io.EOF
		code, reason := ws.ParseCloseFrameData(d.control)
		d.status = code
		if len(d.control) > 0 && ws.CheckCloseFrameData(code, reason) != nil {
			d.status = ws.StatusProtocolError
		}
	default: // a pong
	}
	d.control = nil
}

// closeBody returns the payload of the broker's close frame.
func (d *frameDecoder) closeBody() []byte {
	switch {
	case d.status.Empty():
		return ws.NewCloseFrameBody(ws.StatusNormalClosure, "")
	case errors.Is(d.err, io.EOF):
		return ws.NewCloseFrameBody(d.status, "")
	}
	return ws.NewCloseFrameBody(d.status, d.err.Error())
}

// awaitClose reads until the client's close frame has arrived, or a read fails. Closing a socket
// with unread bytes would reset it, and a browser would report an error.
func (d *frameDecoder) awaitClose(below net.Conn) {
	buf := buffers.Get(1)
	defer buffers.Put(buf)
	for d.err == nil {
		n, err := below.Read(buf[:cap(buf)])
		d.decode(buf[:n], noPongs{})
		if err != nil {
			return
		}
	}
}

type noPongs struct{}

func (noPongs) pong([]byte) {}

// addFrame adds a frame of the broker.
func (o *output) addFrame(op ws.OpCode, payload []byte) {
	o.grow(ws.MaxHeaderSize + len(payload))
	h := ws.Header{Fin: true, OpCode: op, Length: int64(len(payload))}
	_ = ws.WriteHeaderBuffer(o, h, (*o)[len(*o):]) // writing to memory does not fail
	*o = append(*o, payload...)
}
