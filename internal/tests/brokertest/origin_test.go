package brokertest

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/coder/websocket"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	shoalauth "github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/listen/proxyproto"
	"github.com/shoalmq/shoal/packets"
)

const browser = "Mozilla/5.0 (X11; Linux x86_64)"

// wsRequest is a request for a WebSocket. An empty host stands for the address of the listener.
type wsRequest struct{ host, origin, agent, forwardedFor, forwardedHost, user string }

// succeeds reports whether the request is upgraded, and its CONNECT accepted.
func (v wsRequest) succeeds(t *testing.T, address string) bool {
	t.Helper()
	header := make(http.Header)
	for name, value := range map[string]string{
		"Origin": v.origin, "User-Agent": v.agent, "X-Forwarded-For": v.forwardedFor,
		"X-Forwarded-Host": v.forwardedHost,
	} {
		if value != "" {
			header.Set(name, value)
		}
	}
	//nolint:bodyclose // the library closes it
	ws, response, err := websocket.Dial(t.Context(), "ws://"+address+"/mqtt", &websocket.DialOptions{
		Subprotocols: []string{"mqtt"}, HTTPHeader: header, Host: v.host,
		HTTPClient: &http.Client{Transport: &http.Transport{DisableKeepAlives: true}},
	})
	if err != nil {
		require.NotNil(t, response, err)
		require.Equal(t, http.StatusForbidden, response.StatusCode)
		return false
	}
	defer func() { _ = ws.CloseNow() }()
	connect := &packets.Connect{CleanStart: true}
	if v.user != "" {
		connect.UserName = packets.Some(v.user)
	}
	conn := websocket.NetConn(context.Background(), ws, websocket.MessageBinary)
	return mqtttest.New(t, conn, packets.V5).TryConnect(connect).ReasonCode == packets.Success
}

// annOrNobody admits the user ann, and clients without a user name.
type annOrNobody struct{}

func (annOrNobody) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.UserName != "" && c.UserName != "ann" {
		return nil, errors.New("no such user")
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

func TestPagesOfOtherSitesAreNotOnThisMachine(t *testing.T) {
	listening := func(opts ...shoal.Option) string {
		opts = append(opts, shoal.WithListen("ws://127.0.0.1:0"))
		return startWith(t, opts...).Addrs()[0].String()
	}
	anonymous, local := listening(shoal.WithAnonymous()), listening(shoal.WithAuthenticator(shoalauth.Local()))
	for name, c := range map[string]struct {
		wsRequest
		isAdmitted, isLocal bool
	}{
		"no origin":      {wsRequest{}, true, true},
		"a local page":   {wsRequest{origin: "http://localhost:3000", agent: browser}, true, true},
		"a page on ::1":  {wsRequest{origin: "http://[::1]:3000", agent: browser}, true, true},
		"Paho":           {wsRequest{host: "pi:1882", origin: "http://pi:1882"}, true, true},
		"Arduino":        {wsRequest{origin: "file://", agent: "arduino-WebSocket-Client"}, true, true},
		"behind a proxy": {wsRequest{origin: "https://a.example", forwardedFor: "192.0.2.1"}, true, false},

		"another site":     {wsRequest{origin: "https://a.example"}, false, false},
		"with a user name": {wsRequest{origin: "https://a.example", user: "ann"}, false, false},
		"a similar name":   {wsRequest{origin: "http://localhost.a.example"}, false, false},
		"a sandbox":        {wsRequest{origin: "null"}, false, false},
		"DNS rebinding": {
			wsRequest{host: "a.example:1882", origin: "http://a.example:1882", agent: browser}, false, false,
		},
	} {
		require.Equal(t, c.isAdmitted, c.succeeds(t, anonymous), name)
		require.Equal(t, c.isLocal, c.succeeds(t, local), name)
	}

	page := wsRequest{origin: "https://a.example", agent: browser}
	listed := listening(shoal.WithAuthenticator(shoalauth.Local()), shoal.WithWebSocketOrigins("a.example"))
	require.True(t, page.succeeds(t, listed))
	for _, origin := range []string{"null", "file://"} {
		file := wsRequest{origin: origin, agent: browser}
		files := listening(shoal.WithAnonymous(), shoal.WithWebSocketOrigins(origin))
		require.True(t, file.succeeds(t, files), origin)
		require.False(t, page.succeeds(t, files), origin)
		require.False(t, wsRequest{origin: "http://null", agent: browser}.succeeds(t, files), origin)
		require.False(t, file.succeeds(t, listed), origin)
	}
	users := listening(shoal.WithAuthenticator(annOrNobody{}))
	require.False(t, page.succeeds(t, users), "without a login")
	page.user = "ann"
	require.True(t, page.succeeds(t, users), "with a login")
}

func TestWebSocketHandlerTakesOnlyItsOwnOrigin(t *testing.T) {
	serving := func(opts ...shoal.Option) string {
		server := httptest.NewServer(start(t, opts...).WebSocketHandler())
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	address := serving()
	for v, isAdmitted := range map[wsRequest]bool{
		{}: true,
		{host: "a.example", origin: "https://a.example", agent: browser}:          true,
		{host: "a.example:443", origin: "https://a.example"}:                      true,
		{forwardedHost: "a.example", origin: "https://a.example", agent: browser}: true,
		{origin: "file://", agent: "arduino-WebSocket-Client"}:                    true,

		{host: "a.example", origin: "https://b.example"}:                      false,
		{host: "a.example", origin: "https://a.example:8443", agent: browser}: false,
		{origin: "http://localhost:3000", agent: browser}:                     false,
		{origin: "null", agent: browser}:                                      false,
	} {
		require.Equal(t, isAdmitted, v.succeeds(t, address), "%+v", v)
	}
	page := wsRequest{origin: "https://b.example", agent: browser}
	require.True(t, page.succeeds(t, serving(shoal.WithWebSocketOrigins("b.example"))))
}

func TestLocalClients(t *testing.T) {
	inner, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	proxied, err := proxyproto.New(inner, []string{"127.0.0.1"})
	require.NoError(t, err)
	b := startWith(t, shoal.WithAuthenticator(shoalauth.Local()), shoal.WithListener(proxied),
		shoal.WithListen("tcp://127.0.0.1:0", "unix://"+filepath.Join(t.TempDir(), "s")))
	answer := func(conn net.Conn) packets.ReasonCode {
		return mqtttest.New(t, conn, packets.V5).TryConnect(&packets.Connect{CleanStart: true}).ReasonCode
	}
	dial := func(a net.Addr, header string) net.Conn {
		conn, err := new(net.Dialer).DialContext(t.Context(), a.Network(), a.String())
		require.NoError(t, err)
		_, err = io.WriteString(conn, header)
		require.NoError(t, err)
		return conn
	}
	inProcess, err := b.Dial(t.Context())
	require.NoError(t, err)
	require.Equal(t, packets.Success, answer(inProcess))
	require.Equal(t, packets.Success, answer(dial(b.Addrs()[0], "")))
	require.Equal(t, packets.Success, answer(dial(b.Addrs()[1], "")))
	require.Equal(t, packets.NotAuthorized,
		answer(dial(inner.Addr(), "PROXY TCP4 192.0.2.1 192.0.2.2 50000 1883\r\n")))
}
