package brokertest

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	quicgo "github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/listen/proxyproto"
	"github.com/shoalmq/shoal/listen/quic"
	"github.com/shoalmq/shoal/packets"
)

// transports are all the ways by which a client reaches a broker over a socket. The first word is
// what the client speaks, and the rest says who listens, unless that is the broker.
var transports = []string{
	"tcp", "tls", "ws", "wss", "unix", "quic",
	"tcp program", "tls program", "ws handler", "wss handler",
	"tcp wrapped", "tcp proxy", "tls proxy", "wss proxy",
}

// onAllTransports runs a test in parallel for each transport.
func onAllTransports(t *testing.T, test func(t *testing.T, transport string)) {
	t.Parallel()
	var all sync.WaitGroup
	for _, transport := range transports {
		all.Go(func() { t.Run(transport, func(t *testing.T) { test(t, transport) }) })
	}
	all.Wait()
}

// onEachTransport runs a test for one transport after another, and beside no other test. It is for
// tests that must act within a limit of the broker that is a second or less, in real time.
func onEachTransport(t *testing.T, test func(t *testing.T, transport string)) {
	for _, transport := range transports {
		t.Run(transport, func(t *testing.T) { test(t, transport) })
	}
}

// reached is a broker with one listener.
type reached struct {
	one
	scheme, owner string
	addr          string
	tls           *tls.Config  // of clients
	accepted      atomic.Value // the broker's end of the last QUIC connection
	// dialMemory is set if the listener is on a network in memory.
	dialMemory func(context.Context) (net.Conn, error)
}

// reach starts a broker that has a transport.
func reach(t *testing.T, transport string, opts ...shoal.Option) *reached {
	t.Helper()
	r := new(reached)
	r.scheme, r.owner, _ = strings.Cut(transport, " ")
	server, client := tlsConfigs(t)
	client.ServerName = "127.0.0.1"
	r.tls = client
	r.b = startWith(t, append(opts, shoal.WithTLSConfig(server))...)
	if r.owner == "handler" {
		s := httptest.NewUnstartedServer(r.b.WebSocketHandler())
		s.TLS = server
		if r.scheme == "wss" {
			s.StartTLS()
		} else {
			s.Start()
		}
		t.Cleanup(s.Close)
		r.addr = s.Listener.Addr().String()
		return r
	}
	if l := r.listen(t, server); l != nil {
		require.NoError(t, r.b.ServeListener(l))
	}
	r.addr = r.b.Addrs()[0].String()
	return r
}

// reachInMemory is reach on a network in memory, for virtual time. wrap returns the listener below
// TLS and WebSocket.
func reachInMemory(t *testing.T, scheme string, wrap func(net.Listener) net.Listener) *reached {
	t.Helper()
	server, client := tlsConfigs(t)
	client.ServerName = "127.0.0.1"
	e, err := listen.Parse(scheme + "://broker:1883")
	require.NoError(t, err)
	l, dial := inMemory(t)
	b := start(t, shoal.WithListener(e.Over(wrap(l), server)))
	return &reached{one: one{b}, scheme: scheme, tls: client, dialMemory: dial}
}

// listen returns the program's listener, or nil after the broker has opened one.
func (r *reached) listen(t *testing.T, server *tls.Config) (l net.Listener) {
	t.Helper()
	url := r.scheme + "://127.0.0.1:0"
	var err error
	switch {
	case r.scheme == "quic":
		l, err = quic.Listen("127.0.0.1:0", server, quic.Options{})
		l = noting{l, &r.accepted}
	case r.scheme == "unix":
		dir, _ := os.MkdirTemp("", "s") //nolint:usetesting // the name of the test is too long
		t.Cleanup(func() { _ = os.RemoveAll(dir) })
		_, err = r.b.Listen(t.Context(), "unix://"+filepath.Join(dir, "s"))
	case r.owner == "":
		_, err = r.b.Listen(t.Context(), url)
	case r.owner == "proxy":
		e, _ := listen.Parse(url)
		e.Wrap = func(l net.Listener) net.Listener {
			l, _ = proxyproto.New(l, []string{"127.0.0.1"})
			return l
		}
		l, err = e.Listen(t.Context(), server)
	default:
		l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if r.scheme == "tls" {
			l = tls.NewListener(l, server)
		} else if r.owner == "wrapped" {
			l = wrapping{l}
		}
	}
	require.NoError(t, err)
	return l
}

// noting notes the connection that it accepts.
type noting struct {
	net.Listener
	last *atomic.Value
}

func (n noting) Accept() (net.Conn, error) {
	c, err := n.Listener.Accept()
	if err == nil {
		n.last.Store(c)
	}
	return c, err
}

// awaitUnread waits until n bytes wait for the broker's reader. On a socket of this machine, they do
// when they have been written.
func (r *reached) awaitUnread(t *testing.T, n int) {
	t.Helper()
	if r.scheme == "quic" {
		_, err := r.accepted.Load().(interface{ Peek([]byte) (int, error) }).Peek(make([]byte, n))
		require.NoError(t, err)
	}
}

// wrapping hides its connections in a type of its own, as listeners that count or limit do.
type wrapping struct{ net.Listener }

func (w wrapping) Accept() (net.Conn, error) {
	c, err := w.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return wrapped{c}, nil
}

type wrapped struct{ net.Conn }

func (w wrapped) NetConn() net.Conn { return w.Conn }

// Dial implements behaviourtest.Env.
func (r *reached) Dial(t testing.TB, _ int) net.Conn { return r.open(t).Conn }

// visit is a client with the layers of its connection.
type visit struct {
	*mqtttest.Client
	link   *mqtttest.Link // the socket or the QUIC stream
	stream net.Conn       // what is below WebSocket; nil without it
}

func (r *reached) open(t testing.TB) *visit {
	t.Helper()
	v := &visit{link: &mqtttest.Link{Conn: r.socket(t)}}
	t.Cleanup(func() { _ = v.link.Close() })
	var conn net.Conn = v.link
	var err error
	if r.owner == "proxy" {
		_, err = io.WriteString(conn, "PROXY TCP4 192.0.2.1 192.0.2.2 1000 1883\r\n")
	}
	if r.scheme == "tls" || r.scheme == "wss" {
		conn = tls.Client(conn, r.tls)
	}
	if strings.HasPrefix(r.scheme, "ws") && err == nil {
		v.stream = conn
		conn, err = mqtttest.DialWebSocket(t.Context(), "ws://broker/mqtt",
			func(context.Context) (net.Conn, error) { return v.stream, nil })
	}
	require.NoError(t, err)
	v.Client = mqtttest.New(t, conn, packets.V5)
	return v
}

func (r *reached) socket(t testing.TB) net.Conn {
	t.Helper()
	if r.dialMemory != nil {
		c, err := r.dialMemory(t.Context())
		require.NoError(t, err)
		return c
	}
	if r.scheme != "quic" {
		network := map[bool]string{false: "tcp", true: "unix"}[r.scheme == "unix"]
		c, err := new(net.Dialer).DialContext(t.Context(), network, r.addr)
		require.NoError(t, err)
		return c
	}
	config := r.tls.Clone()
	config.NextProtos = []string{"mqtt"}
	c, err := quicgo.DialAddr(t.Context(), r.addr, config, nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.CloseWithError(0, "") })
	s, err := c.OpenStreamSync(t.Context())
	require.NoError(t, err)
	return quicStream{s, c}
}

// quicStream is the client's stream as a net.Conn.
type quicStream struct {
	*quicgo.Stream
	c *quicgo.Conn
}

func (s quicStream) LocalAddr() net.Addr  { return s.c.LocalAddr() }
func (s quicStream) RemoteAddr() net.Addr { return s.c.RemoteAddr() }

// writingTurns is a turnListener for layers, which write only with TryWrite. Its clients must
// read what they get.
type writingTurns struct{ turnListener }

func (l writingTurns) Accept() (net.Conn, error) {
	c, err := l.turnListener.Accept()
	if err != nil {
		return nil, err
	}
	return writingTurn{c.(*turnConn)}, nil
}

type writingTurn struct{ *turnConn }

func (c writingTurn) TryWrite(b []byte) (int, error) { return c.Write(b) }

// Close ends the stream. That fails if the broker has stopped reading, which a socket does not tell.
func (s quicStream) Close() error { _ = s.Stream.Close(); return nil }
