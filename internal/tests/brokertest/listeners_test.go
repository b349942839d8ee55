package brokertest

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// connectedTo returns a client that is connected to an address of the broker.
func connectedTo(t *testing.T, addr net.Addr) *mqtttest.Client {
	t.Helper()
	nc, err := net.Dial(addr.Network(), addr.String())
	require.NoError(t, err)
	c := mqtttest.New(t, nc, packets.V5)
	c.Connect(&packets.Connect{CleanStart: true})
	return c
}

// Listeners can be added and closed while the broker runs. Connected clients are not affected.
func TestListenersComeAndGo(t *testing.T) {
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"))
	require.NoError(t, err)
	_, err = b.Listen(t.Context(), "tcp://127.0.0.1:0")
	require.ErrorIs(t, err, shoal.ErrNotStarted)
	require.NoError(t, b.Start(t.Context()))
	first := b.Addrs()[0]
	old := connectedTo(t, first)

	for _, url := range []string{
		"tcp://127.0.0.1:0", "unix://" + filepath.Join(t.TempDir(), "s"),
	} {
		addr, err := b.Listen(t.Context(), url)
		require.NoError(t, err)
		connectedTo(t, addr).Disconnect()
	}
	own, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, b.ServeListener(own))
	connectedTo(t, own.Addr()).Disconnect()
	require.Len(t, b.Addrs(), 4)

	require.NoError(t, b.CloseListener(first))
	require.ErrorContains(t, b.CloseListener(first), "does not listen on "+first.String())
	_, err = net.Dial(first.Network(), first.String())
	require.Error(t, err)
	require.Len(t, b.Addrs(), 3)
	old.Publish(1, "t", "still here")
	old.Disconnect()

	_, err = b.Listen(t.Context(), "tcp://"+own.Addr().String())
	require.ErrorContains(t, err, "address already in use")
	_, err = b.Listen(t.Context(), "tls://127.0.0.1:0")
	require.ErrorContains(t, err, "it needs WithTLSConfig")

	stop(t, b)
	_, err = b.Listen(t.Context(), "tcp://127.0.0.1:0")
	require.ErrorIs(t, err, shoal.ErrClosed)
	late, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.ErrorIs(t, b.ServeListener(late), shoal.ErrClosed)
	_, err = late.Accept()
	require.ErrorIs(t, err, net.ErrClosed)
}

// The program can pass a single connection to the broker.
func TestServeConn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listeners := make(chan string, 1)
		b := start(t, shoal.WithHook(onConnect(func(e *shoal.ConnectEvent) error {
			listeners <- e.Client.Listener
			return nil
		})))
		client, server := net.Pipe()
		require.NoError(t, b.ServeConn(server))
		c := mqtttest.New(t, client, packets.V5)
		c.Connect(&packets.Connect{CleanStart: true})
		require.Equal(t, "served-conn", <-listeners)
		c.Disconnect()
		stop(t, b)
		client, server = net.Pipe()
		require.ErrorIs(t, b.ServeConn(server), shoal.ErrClosed)
		_, err := client.Read(make([]byte, 1))
		require.Error(t, err)
	})
}

// Only trusted proxies determine the address of a WebSocket client.
func TestTrustedProxies(t *testing.T) {
	for name, tc := range map[string]struct {
		options []shoal.Option
		want    string
	}{
		"trusted": {[]shoal.Option{shoal.WithTrustedProxies("127.0.0.0/8")}, "198.51.100.7:0"},
		"other":   {[]shoal.Option{shoal.WithTrustedProxies("10.0.0.0/8")}, "127.0.0.1:"},
		"none":    {nil, "127.0.0.1:"},
	} {
		t.Run(name, func(t *testing.T) {
			remote := make(chan net.Addr, 1)
			b := start(t, append(tc.options, shoal.WithListen("ws://127.0.0.1:0"),
				shoal.WithHook(onConnect(func(e *shoal.ConnectEvent) error {
					remote <- e.Client.RemoteAddr
					return nil
				})))...)
			transport := new(http.Transport)
			defer transport.CloseIdleConnections()
			//nolint:bodyclose // of an upgraded connection there is none
			ws, _, err := websocket.Dial(t.Context(), "ws://"+b.Addrs()[0].String()+"/mqtt",
				&websocket.DialOptions{
					Subprotocols: []string{"mqtt"}, HTTPClient: &http.Client{Transport: transport},
					HTTPHeader: http.Header{"X-Forwarded-For": {"203.0.113.1, 198.51.100.7"}},
				})
			require.NoError(t, err)
			c := mqtttest.New(t, websocket.NetConn(context.Background(), ws,
				websocket.MessageBinary), packets.V5)
			c.Connect(&packets.Connect{CleanStart: true})
			require.Contains(t, (<-remote).String(), tc.want)
			c.Disconnect()
		})
	}
	_, err := shoal.New(shoal.WithAnonymous(), shoal.WithTrustedProxies("proxy"))
	require.ErrorContains(t, err, `WithTrustedProxies: "proxy" is neither an IP address`)
}

// tlsWrapper accepts TLS connections of a type of its own, which embeds *tls.Conn.
type tlsWrapper struct{ net.Listener }

func (l tlsWrapper) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return struct{ *tls.Conn }{c.(*tls.Conn)}, nil
}

type tlsStates chan *tls.ConnectionState

func (s tlsStates) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	s <- c.TLS
	return &shoal.Principal{}, nil
}

func TestOwnListenerHasTLSState(t *testing.T) {
	certificate, roots := testCertificate(t)
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	secure := tls.NewListener(inner, &tls.Config{Certificates: []tls.Certificate{certificate}})
	wrapped, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	states := make(tlsStates, 1)
	b, err := shoal.New(shoal.WithAuthenticator(states), shoal.WithListener(secure),
		shoal.WithListener(tlsWrapper{tls.NewListener(wrapped,
			&tls.Config{Certificates: []tls.Certificate{certificate}})}))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
	for _, l := range []net.Listener{inner, wrapped} {
		nc, err := tls.Dial("tcp", l.Addr().String(),
			&tls.Config{RootCAs: roots, ServerName: "localhost"})
		require.NoError(t, err)
		c := mqtttest.New(t, nc, packets.V5)
		c.Connect(&packets.Connect{CleanStart: true})
		state := <-states
		require.NotNil(t, state)
		require.True(t, state.HandshakeComplete)
		c.Disconnect()
	}
}
