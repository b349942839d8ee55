package listen

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// echo is a server that writes back what it reads, as the broker does: in turns, and first without
// waiting.
type echo struct {
	poll.Conn
	opened bool
	buf    []byte
	ended  chan error
	// idle says after each turn whether the connection is without buffers.
	idle chan bool
}

func (e *echo) Ready() bool {
	var n int
	var err error
	if c, ok := e.Conn.(*polledTLS); ok && !e.opened {
		e.opened = true
		err = c.HandshakeContext(context.Background())
	}
	if err == nil {
		n, err = e.TryRead(e.buf)
	}
	if err == nil {
		var written int
		written, err = e.TryWrite(e.buf[:n])
		if err == nil {
			_, err = e.Write(e.buf[written:n])
		}
	}
	if err != nil {
		e.Detach()
		_ = e.Close()
		e.ended <- err
		return false
	}
	if c, ok := e.Conn.(*polledWS); ok {
		select {
		case <-e.idle:
		default:
		}
		e.idle <- c.frames.control == nil && c.early == nil && c.backlog == nil
	}
	return true
}

// serveEcho connects to an echo server that reads size bytes at a time. It returns the client's end
// below TLS and WebSocket, and a function that makes the client's TLS of it if the scheme has any.
func serveEcho(t *testing.T, scheme string, size int) (*echo, net.Conn, func(net.Conn) net.Conn) {
	t.Helper()
	p, err := poll.New()
	require.NoError(t, err)
	t.Cleanup(p.Close)
	serverTLS, clientTLS := certificate(t)
	clientTLS.ServerName = "127.0.0.1"
	endpoint, err := Parse(scheme + "://127.0.0.1:0")
	require.NoError(t, err)
	endpoint.Wrap = p.Listener
	l, err := endpoint.Listen(t.Context(), serverTLS)
	require.NoError(t, err)
	e := &echo{buf: make([]byte, size), ended: make(chan error, 1), idle: make(chan bool, 1)}
	go func() {
		c, err := l.Accept()
		if err != nil {
			e.ended <- err
			return
		}
		e.Conn, _ = c.(poll.Conn)
		e.Serve(e)
	}()
	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	require.NoError(t, client.SetDeadline(time.Now().Add(time.Minute)))
	t.Cleanup(func() {
		_, _ = client.Close(), l.Close()
		<-e.ended //nolint:errcheck // only the end matters
	})
	return e, client, func(c net.Conn) net.Conn {
		if endpoint.TLS {
			return tls.Client(c, clientTLS)
		}
		return c
	}
}

// dribble writes a few bytes at a time, and gives the server time to read each part.
type dribble struct{ net.Conn }

func (d dribble) Write(b []byte) (written int, err error) {
	for written < len(b) && err == nil {
		var n int
		n, err = d.Conn.Write(b[written:min(len(b), written+1+rand.N(1+len(b)/16))])
		written += n
		time.Sleep(20 * time.Microsecond)
	}
	return written, err
}

func dialOver(t *testing.T, c net.Conn) *websocket.Conn {
	t.Helper()
	ws, _, err := mqtttest.DialFrames(t.Context(), "ws://broker/mqtt",
		func(context.Context) (net.Conn, error) { return c, nil }, "mqtt")
	require.NoError(t, err)
	t.Cleanup(func() { _ = ws.CloseNow() })
	return ws
}

func TestLayersInTurns(t *testing.T) {
	for _, scheme := range []string{"tls", "ws", "wss"} {
		for name, c := range map[string]struct {
			total, write, read int
			dribbles           bool
		}{
			"records and frames in parts": {total: 2000, write: 200, read: 4096, dribbles: true},
			"small reads":                 {total: 40_000, write: 9000, read: 100},
			"many in one read":            {total: 5000, write: 3, read: 4096},
			"the socket is full":          {total: 12 << 20, write: 100_000, read: 1 << 20},
		} {
			t.Run(scheme+"/"+name, func(t *testing.T) {
				_, client, secure := serveEcho(t, scheme, c.read)
				if c.dribbles {
					client = dribble{client}
				}
				client = secure(client)
				if scheme != "tls" {
					client = websocket.NetConn(t.Context(), dialOver(t, client), websocket.MessageBinary)
				}
				sent := make([]byte, c.total)
				_, _ = rand.NewChaCha8([32]byte{}).Read(sent) // never fails
				go func() {
					for i := 0; i < len(sent); i += c.write {
						_, _ = client.Write(sent[i:min(len(sent), i+c.write)]) // else the read fails
					}
				}()
				got := make([]byte, len(sent))
				_, err := io.ReadFull(client, got)
				require.NoError(t, err)
				require.True(t, bytes.Equal(sent, got))
			})
		}
	}
}

// masked returns a short frame of a client, whose mask changes nothing.
func masked(first byte, payload string) string {
	return string([]byte{first, 0x80 | byte(len(payload)), 0, 0, 0, 0}) + payload
}

// upgradeWith sends a request, and frames in the same write.
func upgradeWith(t *testing.T, c net.Conn, frames string) io.Reader {
	t.Helper()
	_, err := io.WriteString(c, "GET /mqtt HTTP/1.1\r\nHost: broker\r\nUpgrade: websocket\r\n"+
		"Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"+
		"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"+frames)
	require.NoError(t, err)
	r := bufio.NewReader(c)
	response, err := http.ReadResponse(r, nil)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, http.StatusSwitchingProtocols, response.StatusCode)
	return r
}

func expectBytes(t *testing.T, r io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	_, err := io.ReadFull(r, got)
	require.NoError(t, err)
	require.Equal(t, want, string(got))
}

func TestFramesInTurns(t *testing.T) {
	for _, scheme := range []string{"ws", "wss"} {
		t.Run(scheme, func(t *testing.T) {
			e, client, secure := serveEcho(t, scheme, 4096)
			client = secure(client)
			r := upgradeWith(t, client, masked(0x82, "early"))
			expectBytes(t, r, "\x82\x05early")
			for _, step := range []struct{ send, want string }{
				{masked(0x89, "ping"), "\x8a\x04ping"},
				{masked(0x02, "a"), "\x82\x01a"}, // a fragment does not wait for the rest
				{masked(0x89, ""), "\x8a\x00"},
				{masked(0x00, "") + masked(0x80, "b"), "\x82\x01b"},
			} {
				_, err := io.WriteString(client, step.send)
				require.NoError(t, err)
				expectBytes(t, r, step.want)
			}
			require.Eventually(t, func() bool { return len(e.idle) > 0 && <-e.idle },
				timelimit.Of(10*time.Second), time.Millisecond)
			_, err := io.WriteString(client, masked(0x82, "last")+masked(0x88, "\x03\xe8"))
			require.NoError(t, err)
			expectBytes(t, r, "\x82\x04last\x88\x02\x03\xe8")
		})
	}
}

// takes is a connection that takes so many bytes, and calls waiting while a write waits.
type takes struct {
	poll.Conn
	room    int
	got     []byte
	waiting func()
}

func (c *takes) TryWrite(b []byte) (int, error) {
	n := min(len(b), c.room)
	c.got = append(c.got, b[:n]...)
	c.room -= n
	return n, nil
}

func (c *takes) AwaitWrite() error { c.waiting(); return nil }
func (*takes) Close() error        { return nil }

type plain struct{ *layer }

func (p plain) encode(b []byte) error { p.push(b); return nil }

// The answer to a close frame is sent although the writer has not noticed yet that there is space.
func TestCloseDoesNotDependOnTheWriter(t *testing.T) {
	below := &takes{room: 2}
	l := &layer{Conn: below}
	below.waiting = func() {
		below.room = 100
		l.push([]byte(", close"))
		require.NoError(t, l.closeBelow())
		require.Equal(t, "data, close", string(below.got))
	}
	n, err := l.write(plain{l}, []byte("data"), 100)
	require.NoError(t, err)
	require.Equal(t, 4, n)
	require.Equal(t, "data, close", string(below.got))
}

func TestConnectionEndsWithinAFrame(t *testing.T) {
	for _, frame := range []string{masked(0x82, "data"), masked(0x89, "ping")} {
		for _, n := range []int{1, 4, 8} {
			e, client, _ := serveEcho(t, "ws", 4096)
			upgradeWith(t, client, frame[:n])
			// Close would reset the connection if an echo has arrived, since nobody reads that.
			require.NoError(t, client.(*net.TCPConn).CloseWrite())
			err := <-e.ended
			e.ended <- err
			require.ErrorIs(t, err, io.EOF)
		}
	}
}

func TestPongsThatAreNotReadHaveALimit(t *testing.T) {
	e, client, _ := serveEcho(t, "ws", 4096)
	upgradeWith(t, client, "")
	pings := strings.Repeat(masked(0x89, strings.Repeat("p", 125)), 1000)
	for err := error(nil); err == nil; {
		_, err = io.WriteString(client, pings)
	}
	err := <-e.ended
	e.ended <- err
	require.ErrorIs(t, err, errBacklog)
}
