package listen

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// A WebSocket listener reads exactly one HTTP request from each connection. An http.Server would
// give each of them a second goroutine, a context and 8 kB of buffers that it never gets back,
// which together cost as much as the rest of the connection.

// maxRequestBytes limits the first line and the headers of a request.
const maxRequestBytes = 20 << 10

var requestBuffers = sync.Pool{New: func() any {
	return bufio.NewReadWriter(bufio.NewReader(nil), bufio.NewWriter(nil))
}}

// serveRequest answers the request of a pending connection, and closes the connection unless the
// handler has upgraded it.
func (w *webSocket) serveRequest(c net.Conn) {
	buffers := requestBuffers.Get().(*bufio.ReadWriter)
	answer := &response{conn: c, buffers: buffers, header: make(http.Header), pending: &w.pending}
	defer func() {
		if !answer.isHijacked {
			_ = c.Close()
			w.pending.remove(c)
		}
		buffers.Reader.Reset(nil)
		buffers.Writer.Reset(nil)
		requestBuffers.Put(buffers)
	}()
	_ = c.SetDeadline(time.Now().Add(w.timeout)) // if this fails, the read fails as well
	state, ok := w.handshake(c)
	if !ok {
		return
	}
	limited := &io.LimitedReader{R: c, N: maxRequestBytes}
	buffers.Reader.Reset(limited)
	buffers.Writer.Reset(c)
	r, err := http.ReadRequest(buffers.Reader)
	_, isBroken := errors.AsType[net.Error](err)
	switch {
	case err == nil:
		r.TLS, r.RemoteAddr = state, c.RemoteAddr().String()
		w.handler.ServeHTTP(answer, r)
	case limited.N == 0:
		http.Error(answer, "the request is too long", http.StatusRequestHeaderFieldsTooLarge)
	case isBroken || errors.Is(err, io.EOF):
		return
	default:
		http.Error(answer, "this is MQTT over WebSocket, and the request is not HTTP",
			http.StatusBadRequest)
	}
	if !answer.isHijacked {
		answer.send(r)
	}
}

// handshake does the handshake of a connection with TLS. state is nil for any other connection.
func (w *webSocket) handshake(c net.Conn) (state *tls.ConnectionState, ok bool) {
	t, isTLS := c.(*tls.Conn)
	if !isTLS {
		return nil, true
	}
	err := t.Handshake() //nolint:noctx // the connection has a deadline
	if err == nil {
		return new(t.ConnectionState()), true
	}
	if plain, is := errors.AsType[tls.RecordHeaderError](err); is && plain.Conn != nil {
		answer := &response{conn: plain.Conn, header: make(http.Header)}
		http.Error(answer, "this port needs TLS; use wss://", http.StatusBadRequest)
		answer.send(nil)
	}
	if HandshakeFailed(t, err) {
		w.failed(TLSHandshake, c.RemoteAddr().String(), err)
	}
	return nil, false
}

// response is the http.ResponseWriter and the http.Hijacker for the only request of a connection.
type response struct {
	conn       net.Conn
	buffers    *bufio.ReadWriter // valid until the handler returns
	pending    *pendingUpgrades
	header     http.Header
	status     int
	body       bytes.Buffer
	isHijacked bool
}

func (a *response) Header() http.Header         { return a.header }
func (a *response) WriteHeader(status int)      { a.status = status }
func (a *response) Write(b []byte) (int, error) { return a.body.Write(b) }

func (a *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	a.isHijacked = true
	a.pending.remove(a.conn)
	return a.conn, a.buffers, nil
}

// send writes the answer to a request, which is nil if it could not be read.
func (a *response) send(r *http.Request) {
	whole := http.Response{
		StatusCode: cmp.Or(a.status, http.StatusOK), ProtoMajor: 1, ProtoMinor: 1, Request: r,
		Header: a.header, ContentLength: int64(a.body.Len()), Body: io.NopCloser(&a.body),
		Close: true,
	}
	out := bufio.NewWriter(a.conn)
	_, _ = whole.Write(out), out.Flush() // the connection is closed in any case
}
