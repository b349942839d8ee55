package brokertest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	quicgo "github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/listen/quic"
	"github.com/shoalmq/shoal/packets"
)

func awaitLine(t *testing.T, log *logLines, text string) string {
	t.Helper()
	require.Eventually(t, func() bool { return len(log.with(text)) > 0 }, 20*time.Second,
		5*time.Millisecond, "no line with %q", text)
	return log.with(text)[0]
}

func TestFailedHandshakesAreLogged(t *testing.T) {
	t.Parallel()
	a := authtest.NewAuthority(t)
	server := &tls.Config{
		Certificates: []tls.Certificate{a.Issue(t, nil)},
		ClientAuth:   tls.RequireAndVerifyClientCert, ClientCAs: a.Pool,
	}
	expired := a.Issue(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	for want, client := range map[string]*tls.Config{
		"provide a certificate": {RootCAs: a.Pool},
		"has expired":           {RootCAs: a.Pool, Certificates: []tls.Certificate{expired}},
		"bad certificate":       {RootCAs: x509.NewCertPool()},
		"no cipher suite": {
			MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_128_CBC_SHA},
		},
	} {
		for _, scheme := range []string{"tls", "wss", "quic"} {
			if scheme == "quic" && client.MaxVersion != 0 {
				continue
			}
			t.Run(scheme+"/"+want, func(t *testing.T) {
				var log logLines
				b := start(t, shoal.WithLogger(log.logger()), shoal.WithTLSConfig(server))
				failHandshake(t, b, scheme, server, client)
				require.Regexp(t, `WARN msg="a connection failed" remote=127.0.0.1 .*`+want,
					awaitLine(t, &log, "reason=tls_handshake"))
				require.EqualValues(t, 1, b.Metrics().ConnectionsFailed["tls_handshake"])
			})
		}
	}
}

func failHandshake(t *testing.T, b *shoal.Broker, scheme string, server, client *tls.Config) {
	t.Helper()
	if scheme == "quic" {
		l, err := quic.Listen("127.0.0.1:0", server, quic.Options{})
		require.NoError(t, err)
		require.NoError(t, b.ServeListener(l))
		client = client.Clone()
		client.NextProtos = []string{"mqtt"}
		if c, err := quicgo.DialAddr(t.Context(), l.Addr().String(), client, nil); err == nil {
			<-c.Context().Done()
		}
		return
	}
	addr, err := b.Listen(t.Context(), scheme+"://127.0.0.1:0")
	require.NoError(t, err)
	probe, err := net.Dial("tcp", addr.String()) // a health check, which is not counted
	require.NoError(t, err)
	require.NoError(t, probe.Close())
	c, err := tls.Dial("tcp", addr.String(), client)
	if err == nil {
		_, err = io.ReadAll(c)
		_ = c.Close()
	}
	require.Error(t, err)
}

func TestRefusedUpgradesAreLogged(t *testing.T) {
	var log logLines
	b := start(t, shoal.WithLogger(log.logger()), shoal.WithListen("ws://127.0.0.1:0"))
	_, err := mqtttest.DialWebSocket(t.Context(), "ws://broker/ws",
		func(context.Context) (net.Conn, error) { return net.Dial("tcp", b.Addrs()[0].String()) })
	require.Error(t, err)
	require.Contains(t, awaitLine(t, &log, "reason=websocket_upgrade"), "has the path /mqtt")
}

func TestConnectionsThatAreCutAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		a := listenAnywhere("devices")
		b := start(t, shoal.WithLogger(log.logger()), shoal.WithListener(a))
		for range 3 {
			for _, ip := range []string{"192.0.2.1", "192.0.2.2"} {
				dialFrom(t, a, ip, packets.V5).Connect(device("twin", 0))
			}
		}
		connectWith(t, b, device("silent", 10))
		deaf, _ := connectWith(t, b, device("deaf", 0))
		deaf.Subscribe(0, "t")
		connect(t, b, "pub").Publish(1, "t", strings.Repeat("x", 2<<20))
		connect(t, b, "wrong").SendRaw([]byte{0, 0})
		dial(t, b, packets.V5)
		connect(t, b, "polite").Disconnect()
		connect(t, b, "gone").Close()
		time.Sleep(time.Minute + time.Second)

		for _, line := range []string{
			`failed" client_id=twin remote=192.0.2.1 reason=taken_over detail=`,
			`failed" client_id=twin remote=192.0.2.2 reason=taken_over detail=`,
			`client_id=twin remote=192.0.2.1 reason=taken_over count=2 hint=`,
			`client_id=twin remote=192.0.2.2 reason=taken_over count=1 hint=`,
			"client_id=silent remote=inprocess reason=keep_alive",
			"client_id=deaf remote=inprocess reason=write_timeout",
			"client_id=wrong remote=inprocess reason=protocol_error",
			"reason=connect_timeout",
		} {
			require.Len(t, log.with(line), 1, "%s in %s", line, log.with(""))
		}
		require.Len(t, log.with("WARN"), 8)
		require.Empty(t, log.with("client connected"))
		require.Equal(t, map[string]uint64{
			"taken_over": 5, "keep_alive": 1, "write_timeout": 1, "protocol_error": 1,
			"connect_timeout": 1, "tls_handshake": 0, "websocket_upgrade": 0,
		}, b.Metrics().ConnectionsFailed)
	})
}

func TestConnectionLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		a := listenAnywhere("devices")
		start(t, shoal.WithLogger(log.logger()), shoal.WithListener(a), shoal.WithConnectionLog())
		c := dialFrom(t, a, "192.0.2.1", packets.V5)
		p := device("c", 60)
		p.UserName = packets.Some("anna")
		p.Password = []byte("secret")
		c.Connect(p)
		c.Disconnect()
		synctest.Wait()
		require.Regexp(t, `INFO msg="client connected" client_id=c remote=192.0.2.1:\d+ `+
			`listener=devices user=anna version=5.0 keep_alive=60 (?s).*`+
			`INFO msg="client disconnected" client_id=c .*reason="the client sent DISCONNECT"`,
			log.with("client_id=c"))
		require.Empty(t, log.with("secret"))
	})
}
