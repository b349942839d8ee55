package mqtt

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"

	"github.com/gobwas/ws"
)

// startWebSocket upgrades a connection to a WebSocket with the subprotocol "mqtt" [MQTT-6.0.0-3].
func startWebSocket(u *url.URL) layer {
	return func(nc net.Conn) (net.Conn, error) {
		early, _, err := ws.Dialer{Protocols: []string{"mqtt"}}.Upgrade(nc, u)
		if err != nil {
			return nil, fmt.Errorf("the WebSocket handshake for the path %q has failed: %w", u.Path, err)
		}
		if early == nil { // nothing has arrived behind the answer
			early = bufio.NewReader(nc)
		}
		return &webSocket{Conn: nc, in: early}, nil
	}
}

// webSocket is the stream of bytes in the binary frames of a WebSocket. It passes on the parts of a
// frame as they arrive, so a large one on a slow link does not look like silence.
type webSocket struct {
	net.Conn

	in   *bufio.Reader
	left int64 // of the frame that is being read
}

// NetConn lets package wire watch the socket.
func (w *webSocket) NetConn() net.Conn { return w.Conn }

func (w *webSocket) Read(b []byte) (int, error) {
	for w.left == 0 {
		if err := w.nextFrame(); err != nil {
			return 0, err
		}
	}
	n, err := w.in.Read(b[:min(int64(len(b)), w.left)])
	w.left -= int64(n)
	return n, err
}

func (w *webSocket) nextFrame() error {
	h, err := ws.ReadHeader(w.in)
	if err != nil {
		return err
	}
	// It lets a frame continue a message or start one, since only the bytes matter.
	state := ws.StateClientSide
	if h.OpCode == ws.OpContinuation {
		state |= ws.StateFragmented
	}
	if err := ws.CheckHeader(h, state); err != nil {
		return err
	}
	switch {
	case h.OpCode == ws.OpText:
		return errors.New("the other broker sends a text frame") // [MQTT-6.0.0-1]
	case h.OpCode == ws.OpClose:
		return io.EOF
	case !h.OpCode.IsControl():
		w.left = h.Length
		return nil
	}
	payload := make([]byte, h.Length) // CheckHeader has limited it
	if _, err := io.ReadFull(w.in, payload); err != nil || h.OpCode != ws.OpPing {
		return err
	}
	return w.write(ws.OpPong, payload)
}

func (w *webSocket) Write(b []byte) (int, error) {
	if err := w.write(ws.OpBinary, b); err != nil {
		return 0, err
	}
	return len(b), nil
}

// write sends a frame with one call of Write, which a net.Conn does not mix with another one.
func (w *webSocket) write(op ws.OpCode, payload []byte) error {
	h := ws.Header{Fin: true, OpCode: op, Length: int64(len(payload)), Masked: true}
	_, _ = rand.Read(h.Mask[:]) // it cannot fail
	frame := bytes.NewBuffer(make([]byte, 0, ws.MaxHeaderSize+len(payload)))
	_ = ws.WriteHeader(frame, h) // nor can a Buffer
	whole := append(frame.Bytes(), payload...)
	ws.Cipher(whole[frame.Len():], h.Mask, 0)
	_, err := w.Conn.Write(whole)
	return err
}
