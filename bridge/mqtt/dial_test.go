package mqtt_test

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
)

// pipeTo connects nc with a server, until one of them closes its connection.
func pipeTo(t *testing.T, nc net.Conn, server string) {
	defer func() { _ = nc.Close() }()
	far, err := net.Dial("tcp", server)
	if err != nil {
		t.Error(err)
		return
	}
	go func() {
		_, _ = io.Copy(far, nc)
		_ = far.Close()
	}()
	_, _ = io.Copy(nc, far)
}

// httpProxy returns the address of a proxy that lets ann:secret connect to one server.
func httpProxy(t *testing.T, server string, tunnels *atomic.Int32) string {
	login := "Basic " + base64.StdEncoding.EncodeToString([]byte("ann:secret"))
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || r.Host != server ||
			r.Header.Get("Proxy-Authorization") != login {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		nc, _, err := http.NewResponseController(w).Hijack()
		if assert.NoError(t, err) {
			tunnels.Add(1)
			_, _ = io.WriteString(nc, "HTTP/1.1 200 Connection established\r\n\r\n")
			pipeTo(t, nc, server)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

// socksProxy returns the address of a proxy that connects its first client to a server.
func socksProxy(t *testing.T, server string, tunnels *atomic.Int32) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		const greeting, requestForIPv4 = 3, 10
		_, _ = io.CopyN(io.Discard, nc, greeting)
		_, _ = nc.Write([]byte{5, 0})
		_, _ = io.CopyN(io.Discard, nc, requestForIPv4)
		_, _ = nc.Write([]byte{5, 0, 0, 1, 0, 0, 0, 0, 0, 0})
		tunnels.Add(1)
		pipeTo(t, nc, server)
	}()
	return l.Addr().String()
}

func TestTransportsAndProxies(t *testing.T) {
	t.Parallel()
	authority := authtest.NewAuthority(t)
	for _, tc := range []struct{ listener, scheme, proxy string }{
		{"ws", "ws", ""},
		{"wss", "wss", ""},
		{"wss", "wss", "http"},
		{"tls", "mqtts", "http"},
		{"tcp", "mqtt", "socks5"},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			t.Parallel()
			opts := []shoal.Option{shoal.WithAnonymous(), shoal.WithListen(tc.listener + "://127.0.0.1:0")}
			if strings.HasSuffix(tc.scheme, "ss") || tc.scheme == "mqtts" {
				opts = append(opts, shoal.WithTLSConfig(&tls.Config{
					MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{authority.Issue(t, nil)},
				}))
			}
			hub, err := shoal.New(opts...)
			require.NoError(t, err)
			require.NoError(t, hub.Start(t.Context()))
			defer bridgetest.Stop(t, hub)
			server := hub.Addrs()[0].String()
			cfg := mqtt.Config{
				Addresses: []string{tc.scheme + "://" + server}, ClientID: "site",
				TLS: &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: authority.Pool},
				Out: []mqtt.Rule{{Filter: "up"}}, In: []mqtt.Rule{{Filter: "down"}},
			}
			var tunnels atomic.Int32
			switch tc.proxy {
			case "http":
				cfg.Proxy = "http://ann:secret@" + httpProxy(t, server, &tunnels)
			case "socks5":
				cfg.Proxy = "socks5://" + socksProxy(t, server, &tunnels)
			}
			site := bridgetest.Start(t, mqtt.New(cfg))
			large := strings.Repeat("0123456789", 30_000)
			retain(t, site, 2, "up", large)
			retain(t, hub, 2, "down", large)
			bridgetest.Eventually(t, "both have crossed", func() bool {
				return retainedIn(t, hub, "up") == large && retainedIn(t, site, "down") == large
			})
			require.Equal(t, tc.proxy != "", tunnels.Load() == 1)
		})
	}
}

func TestProxyThatRefusesIsNamed(t *testing.T) {
	t.Parallel()
	server := startAnother(t).addr
	proxy := httpProxy(t, server, new(atomic.Int32))
	site := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + server}, ClientID: "site", Out: everything,
		Proxy: "http://ann:mistyped@" + proxy,
	}))
	bridgetest.Eventually(t, "there is a problem", func() bool { return site.Bridges()[0].Problem != "" })
	problem := site.Bridges()[0].Problem
	require.Contains(t, problem, "the proxy "+proxy+`: it answers CONNECT with "407`)
	require.NotContains(t, problem, "mistyped")
}

// The test only asks which proxy applies, and opens no connection.
func TestProxyVariables(t *testing.T) {
	for name, value := range map[string]string{
		"HTTP_PROXY": "plain.test:3128", "HTTPS_PROXY": "http://secure.test:3128", "ALL_PROXY": "",
		"NO_PROXY": ".inside.test",
	} {
		t.Setenv(name, value)
		t.Setenv(strings.ToLower(name), "")
	}
	check := func(setting string, cases map[string]string) {
		t.Helper()
		for address, want := range cases {
			got, err := mqtt.ProxyFor(address, setting)
			require.NoError(t, err)
			require.Equal(t, want, got, address)
		}
	}
	check("", map[string]string{
		"ws://hub.test": "http://plain.test:3128", "wss://hub.test": "http://secure.test:3128",
		"mqtts://hub.test": "", "wss://hub.inside.test": "", "wss://localhost": "",
		"ws://127.0.0.2:80": "", "wss://[::1]": "",
	})
	t.Setenv("ALL_PROXY", "socks5://all.test:1080")
	check("", map[string]string{
		"mqtts://hub.test": "socks5://all.test:1080", "wss://hub.test": "http://secure.test:3128",
		"mqtt://127.0.0.1": "",
	})
	check(mqtt.NoProxy, map[string]string{"wss://hub.test": ""})
}
