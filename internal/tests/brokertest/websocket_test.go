package brokertest

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// TestWebSocket checks that a WebSocket client can get large messages, and gets a DISCONNECT when
// it is taken over.
func TestWebSocket(t *testing.T) {
	b := start(t, shoal.WithListen("ws://127.0.0.1:0"))
	dial := func() *mqtttest.Client {
		transport := new(http.Transport)
		t.Cleanup(transport.CloseIdleConnections)
		//nolint:bodyclose // of an upgraded connection there is none
		c, _, err := websocket.Dial(t.Context(), "ws://"+b.Addrs()[0].String()+"/mqtt",
			&websocket.DialOptions{
				Subprotocols: []string{"mqtt"}, HTTPClient: &http.Client{Transport: transport},
			})
		require.NoError(t, err)
		return mqtttest.New(t, websocket.NetConn(context.Background(), c, websocket.MessageBinary),
			packets.V5)
	}
	one := dial()
	one.Connect(persistent("c", true))
	one.Subscribe(1, "t")
	large := string(make([]byte, 1<<20))
	one.Publish(1, "t", large)
	one.ExpectPublish("t", large)
	two := dial()
	require.True(t, two.Connect(persistent("c", false)).SessionPresent)
	one.ExpectDisconnect(packets.SessionTakenOver)
	two.Publish(1, "t", "m")
	two.ExpectPublish("t", "m")
	two.Disconnect()
}

// The path of a WebSocket listener is a pattern of http.ServeMux, which may match all paths. The
// response for other paths contains the right one.
func TestPathsOfWebSocketListeners(t *testing.T) {
	for pattern, served := range map[string]map[string]bool{
		"":            {"/mqtt": true, "/": true, "/other": false},
		"/mqtt":       {"/mqtt": true, "/": false},
		"/":           {"/mqtt": true, "/": true, "/other/path": true},
		"/{path...}":  {"/mqtt": true, "/": true, "/other/path": true},
		"/a/{tenant}": {"/a/b": true, "/a/b/c": false},
	} {
		b := start(t, shoal.WithListen("ws://127.0.0.1:0"+pattern))
		addr := b.Addrs()[0].String()
		for path, works := range served {
			ws, _, err := mqtttest.DialFrames(t.Context(), "ws://"+addr+path,
				func(ctx context.Context) (net.Conn, error) {
					return new(net.Dialer).DialContext(ctx, "tcp", addr)
				}, "mqtt")
			require.Equal(t, works, err == nil, "%s on a listener at %q: %v", path, pattern, err)
			if err == nil {
				require.NoError(t, ws.CloseNow())
			}
		}
	}
}

// TestWebSocketFrames checks the rules for frames with one broker.
func TestWebSocketFrames(t *testing.T) {
	b := start(t, shoal.WithListen("ws://127.0.0.1:0"))
	addr := b.Addrs()[0].String()
	behaviourtest.WebSocketFrames(t, func(t *testing.T, protocols ...string) *websocket.Conn {
		ws, _, err := mqtttest.DialFrames(t.Context(), "ws://"+addr+"/mqtt",
			func(ctx context.Context) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			}, protocols...)
		require.NoError(t, err)
		return ws
	})
}

// WebSocketHandler serves clients on an HTTP server of the program, with the same limits as a
// listener. While the broker does not run, it responds with an error.
func TestWebSocketHandlerServesFromTheProgramsOwnServer(t *testing.T) {
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithConnectionLimits(shoal.ConnectionLimits{
		Listeners: map[string]shoal.ConnectionLimit{"websocket-handler": {Open: 2}},
	}))
	require.NoError(t, err)
	mux := http.NewServeMux()
	mux.Handle("/app/mqtt", b.WebSocketHandler())
	server := httptest.NewServer(mux)
	defer server.Close()
	get := func() int {
		resp, err := http.Get(server.URL + "/app/mqtt")
		require.NoError(t, err)
		_ = resp.Body.Close()
		return resp.StatusCode
	}
	require.Equal(t, http.StatusServiceUnavailable, get())
	require.NoError(t, b.Start(t.Context()))
	require.Equal(t, http.StatusUpgradeRequired, get())
	addr := server.Listener.Addr().String()
	dial := func() *mqtttest.Client {
		conn, err := mqtttest.DialWebSocket(t.Context(), "ws://"+addr+"/app/mqtt",
			func(ctx context.Context) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			})
		require.NoError(t, err)
		return mqtttest.New(t, conn, packets.V5)
	}
	one, two := dial(), dial()
	one.Connect(persistent("one", true))
	one.Subscribe(1, "t")
	two.Connect(persistent("two", true))
	require.Equal(t, packets.Success, two.Publish(1, "t", "m"))
	one.ExpectPublish("t", "m")
	require.Equal(t, packets.ServerBusy, dial().TryConnect(persistent("three", true)).ReasonCode)
	stop(t, b)
	one.ExpectDisconnect(packets.ServerShuttingDown)
	require.Equal(t, http.StatusServiceUnavailable, get())
	http.DefaultClient.CloseIdleConnections()
}

// WebSocket connections without a CONNECT, and other HTTP requests, end within ConnectTimeout. New
// reports errors in the configuration.
func TestWebSocketListenersAreHeldToConnectTimeout(t *testing.T) {
	b := start(t, shoal.WithListen("ws://127.0.0.1:0/"),
		shoal.WithLimits(shoal.Limits{ConnectTimeout: 300 * time.Millisecond}))
	addr := b.Addrs()[0].String()
	for _, send := range []string{"", "GET /x HTTP/1.1\r\nHost: x\r\n\r\n"} {
		conn, err := net.Dial("tcp", addr)
		require.NoError(t, err)
		_, err = io.WriteString(conn, send)
		require.NoError(t, err)
		require.NoError(t, conn.SetReadDeadline(time.Now().Add(20*time.Second)))
		_, err = io.Copy(io.Discard, conn)
		require.NoError(t, err, "it ends before the deadline")
		_ = conn.Close()
	}
	for _, path := range []string{"", "/", "/mqtt", "/any/other"} {
		conn, err := mqtttest.DialWebSocket(t.Context(), "ws://"+addr+path,
			func(ctx context.Context) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			})
		require.NoError(t, err, path)
		mqtttest.New(t, conn, packets.V5).Connect(persistent("c", true))
	}
	silent, err := mqtttest.DialWebSocket(t.Context(), "ws://"+addr,
		func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		})
	require.NoError(t, err)
	require.NoError(t, silent.SetReadDeadline(time.Now().Add(20*time.Second)))
	_, err = silent.Read(make([]byte, 1))
	require.NotErrorIs(t, err, os.ErrDeadlineExceeded)

	for text, o := range map[string]shoal.Option{
		"is not a path":       shoal.WithListen("ws://:80/{"),
		"WithWebSocketOrigin": shoal.WithWebSocketOrigins("[x"),
	} {
		_, err := shoal.New(shoal.WithAnonymous(), o)
		require.ErrorContains(t, err, text)
	}
}

// cookieLogin admits the user whom a middleware has found, if the request also has its cookie.
type cookieLogin struct{}

func (cookieLogin) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.Request == nil {
		return nil, &shoal.Error{ReasonCode: packets.BadAuthenticationMethod}
	}
	if _, err := c.Request.Cookie("login"); err != nil {
		return nil, err
	}
	name, _ := c.Request.Context().Value(cookieLogin{}).(string)
	return &shoal.Principal{Name: name}, c.Request.Context().Err()
}

func TestAuthenticatorSeesTheRequestOfTheWebSocketHandler(t *testing.T) {
	b := startWith(t, shoal.WithAuthenticator(cookieLogin{}), shoal.WithListen("ws://127.0.0.1:0"))
	handler := b.WebSocketHandler()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), cookieLogin{}, "ann")))
	}))
	t.Cleanup(server.Close)
	logIn := func(addr net.Addr, cookie string) packets.ReasonCode {
		//nolint:bodyclose // of an upgraded connection there is none
		ws, _, err := websocket.Dial(t.Context(), "ws://"+addr.String(), &websocket.DialOptions{
			Subprotocols: []string{"mqtt"}, HTTPClient: server.Client(), HTTPHeader: http.Header{"Cookie": {cookie}},
		})
		require.NoError(t, err)
		c := mqtttest.New(t, websocket.NetConn(context.Background(), ws, websocket.MessageBinary), packets.V5)
		return c.TryConnect(&packets.Connect{ClientID: "page", CleanStart: true}).ReasonCode
	}
	require.Equal(t, packets.BadAuthenticationMethod, logIn(b.Addrs()[0], "login=1"))
	require.Equal(t, packets.NotAuthorized, logIn(server.Listener.Addr(), "other=1"))
	require.Equal(t, packets.Success, logIn(server.Listener.Addr(), "login=1"))
	page, err := b.Client(t.Context(), "page", shoal.ClientOptions{})
	require.NoError(t, err)
	require.Equal(t, "ann", page.User)
}
