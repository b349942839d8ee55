package shoaltest_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/shoaltest"
	"github.com/shoalmq/shoal/storage/memory"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

func dial(t testing.TB, address string, config *tls.Config) *mqtttest.Client {
	t.Helper()
	u, err := url.Parse(address)
	require.NoError(t, err)
	conn, err := net.Dial("tcp", u.Host)
	require.NoError(t, err)
	if u.Scheme == "tls" || u.Scheme == "wss" {
		conn = tls.Client(conn, config)
	}
	if inner := conn; strings.HasPrefix(u.Scheme, "ws") {
		conn, err = mqtttest.DialWebSocket(t.Context(), "ws://"+u.Host+u.Path,
			func(context.Context) (net.Conn, error) { return inner, nil })
		require.NoError(t, err)
	}
	return mqtttest.New(t, conn, packets.V5)
}

// connect connects a client with a persistent session and a will.
func connect(t testing.TB, s *shoaltest.Server, address, clientID string) *mqtttest.Client {
	t.Helper()
	c := dial(t, address, s.TLSConfig())
	c.Connect(&packets.Connect{
		ClientID: clientID, Will: &packets.Will{TopicName: "wills/" + clientID, Payload: []byte("gone")},
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(600))},
	})
	return c
}

// fatal is a test that keeps the message of its failure.
type fatal struct {
	testing.TB
	message string
}

func (f *fatal) Fatal(args ...any) { f.Fatalf("%s", fmt.Sprint(args...)) }

func (f *fatal) Fatalf(format string, args ...any) {
	f.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failure returns the message with which fn fails its test.
func failure(t *testing.T, fn func(testing.TB)) string {
	f := &fatal{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn(f)
	}()
	<-done
	return f.message
}

func TestEachTransportServesDropsAndRestarts(t *testing.T) {
	for name, address := range map[string]func(*shoaltest.Server) string{
		"tcp": (*shoaltest.Server).URL, "tls": (*shoaltest.Server).TLSURL,
		"ws": (*shoaltest.Server).WebSocketURL, "wss": (*shoaltest.Server).SecureWebSocketURL,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := shoaltest.New(t)
			first := address(s)
			require.True(t, strings.HasPrefix(first, name+"://127.0.0.1:"), first)
			door := connect(t, s, first, "door")
			door.Subscribe(1, "commands/#")
			s.AwaitSubscription(t, "commands/#", "door")

			s.Drop(t, "door")
			p, err := door.TryNext()
			require.Error(t, err, "a network failure sends no packet, but there is %v", p)
			require.Equal(t, "door", s.AwaitMessage(t, "wills/+").Publisher)

			s.Publish(t, "commands/1", "queued")
			retained := shoal.Message{TopicName: "config", Payload: []byte("kept"), QoS: 1, Retain: true}
			require.NoError(t, s.Broker().Publish(t.Context(), retained))
			s.Restart(t)
			door = connect(t, s, first, "door")
			require.True(t, door.Ack.SessionPresent)
			door.ExpectPublish("commands/1", "queued")
			door.Subscribe(1, "config")
			door.ExpectPublish("config", "kept")
			door.Disconnect()

			s.RestartEmpty(t)
			require.False(t, connect(t, s, first, "door").Ack.SessionPresent)
			left, err := s.Broker().Retained("#")
			require.NoError(t, err)
			require.Empty(t, left)
			require.Equal(t, "commands/1", s.AwaitMessage(t, "#").TopicName, "the record survives")
		})
	}
}

func TestStoppedServerKeepsItsPort(t *testing.T) {
	s := shoaltest.New(t)
	door := connect(t, s, s.URL(), "door")
	s.Stop(t)
	door.ExpectDisconnect(packets.ServerShuttingDown)
	require.Nil(t, s.Broker())
	_, err := net.Listen("tcp", s.Addr())
	require.Error(t, err)
	if conn, err := net.Dial("tcp", s.Addr()); err == nil { // the reset may be faster
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1))
		require.Error(t, err)
	}
	require.Contains(t, failure(t, func(t testing.TB) { s.Publish(t, "a", "b") }), "call Restart first")

	s.Restart(t)
	connect(t, s, s.URL(), "door").Disconnect()
	require.NoError(t, s.Close())
	require.Contains(t, failure(t, func(t testing.TB) { s.Restart(t) }), "use Stop instead of Close")
}

func TestAwaitMessageReturnsEachMessageOnce(t *testing.T) {
	s := shoaltest.New(t)
	door := connect(t, s, s.URL(), "door")
	for _, topic := range []string{"a/1", "b/1", "a/2"} {
		door.Publish(1, topic, "payload of "+topic)
	}
	require.Equal(t, "payload of b/1", string(s.AwaitMessage(t, "b/+").Payload))
	require.Equal(t, "a/1", s.AwaitMessage(t, "#").TopicName)
	require.Equal(t, "a/2", s.AwaitMessage(t, "#").TopicName)
	require.Len(t, s.Messages(), 3)

	s.ClearMessages()
	require.Empty(t, s.Messages())
	door.Send(&packets.Publish{TopicName: "later"})
	require.Equal(t, "later", s.AwaitMessage(t, "#").TopicName)
}

// slowObserver widens the time between the routing of a message and its record.
type slowObserver struct{}

func (slowObserver) Published(shoal.PublishedEvent) { time.Sleep(50 * time.Millisecond) }

func TestMessagesHasWhatClientsHaveSeen(t *testing.T) {
	s := shoaltest.New(t, shoal.WithHook(slowObserver{}))
	door, panel := connect(t, s, s.URL(), "door"), connect(t, s, s.URL(), "panel")
	panel.Subscribe(0, "#")
	door.Publish(1, "state", "open")
	panel.ExpectPublish("state", "open")
	require.Len(t, s.Messages(), 1)
	door.Close()
	panel.ExpectPublish("wills/door", "gone")
	require.Len(t, s.Messages(), 2)
}

func TestFailuresSayWhatIsThere(t *testing.T) {
	s := shoaltest.New(t)
	door := connect(t, s, s.URL(), "door")
	door.Subscribe(1, "commands/#")
	door.Publish(1, "state", "open")
	offline := connect(t, s, s.URL(), "offline")
	offline.Subscribe(1, "news")
	s.Drop(t, "offline")
	s.AwaitMessage(t, "state")
	s.Timeout = 10 * time.Millisecond
	for want, fn := range map[string]func(testing.TB){
		`"state": "open" from "door" (returned before)`: func(t testing.TB) { s.AwaitMessage(t, "state") },
		`"commands/#" of "door", which is connected`:    func(t testing.TB) { s.AwaitSubscription(t, "commands/1") },
		`"news" of "offline", which is disconnected`:    func(t testing.TB) { s.AwaitSubscription(t, "news") },
		`of each of ["door" "gate"]`:                    func(t testing.TB) { s.AwaitSubscription(t, "commands/#", "door", "gate") },
		"Connected clients:\n\t\"door\"":                func(t testing.TB) { s.Drop(t, "gate") },
		"shoaltest: topics: ":                           func(t testing.TB) { s.AwaitMessage(t, "a/#/b") },
		"option 1 of":                                   func(t testing.TB) { shoaltest.New(t, nil) },
	} {
		require.Contains(t, failure(t, fn), want)
	}
}

// only admits one client.
type only string

func (o only) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.ClientID != string(o) {
		return nil, errors.New("another client")
	}
	return &shoal.Principal{Name: c.ClientID}, nil
}

// singleUse is a store that cannot be opened again, like that of package disk.
type singleUse struct{ shoal.Storage }

func TestOptionsReplaceTheDefaults(t *testing.T) {
	store := memory.New()
	s := shoaltest.New(t, shoal.WithAuthenticator(only("door")), shoal.WithStorage(singleUse{store}),
		shoal.WithListen("tls://127.0.0.1:0"), shoal.WithLogger(slog.New(slog.DiscardHandler)))
	gate := dial(t, s.URL(), nil)
	gate.Send(&packets.Connect{ClientID: "gate"})
	require.True(t, mqtttest.Expect[*packets.ConnAck](gate).ReasonCode.IsError())

	door := connect(t, s, "tls://"+s.Broker().Addrs()[0].String(), "door")
	s.Drop(t, "door")
	door.ExpectDisconnect(packets.AdministrativeAction)

	require.Contains(t, failure(t, func(t testing.TB) { s.RestartEmpty(t) }), "a store of your own")
	require.Contains(t, failure(t, func(t testing.TB) { s.Restart(t) }), "pass all options anew")
	s.Restart(t, shoal.WithAuthenticator(only("door")), shoal.WithStorage(store))
	require.True(t, connect(t, s, s.URL(), "door").Ack.SessionPresent)
}

func TestDurableSubscriptionSurvivesARestart(t *testing.T) {
	saved := make(chan string, 1)
	s := shoaltest.New(t, shoal.WithSubscription("readings", []string{"readings/#"},
		func(_ context.Context, m shoal.Message) error {
			saved <- string(m.Payload)
			return nil
		}))
	s.Restart(t)
	s.Publish(t, "readings/door", "open")
	require.Equal(t, "open", <-saved)
}

// certificates is an authenticator that demands a client certificate.
type certificates struct{}

func (certificates) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.TLS == nil || len(c.TLS.PeerCertificates) == 0 {
		return nil, errors.New("no certificate")
	}
	return &shoal.Principal{Name: c.TLS.PeerCertificates[0].Subject.CommonName}, nil
}

func TestClientCertificates(t *testing.T) {
	s := shoaltest.New(t, shoal.WithAuthenticator(certificates{}),
		shoal.WithTLSConfig(&tls.Config{ClientAuth: tls.RequireAnyClientCert}))
	own, err := shoaltest.Certificate()
	require.NoError(t, err)
	config := s.TLSConfig()
	config.Certificates = []tls.Certificate{own}
	for _, address := range []string{s.TLSURL(), s.SecureWebSocketURL()} {
		dial(t, address, config).Connect(&packets.Connect{ClientID: address})
		require.Equal(t, "shoaltest", s.AwaitClient(t, address).User)
	}
}

func BenchmarkPublishAndAwait(b *testing.B) {
	s := shoaltest.New(b)
	door := connect(b, s, s.URL(), "door")
	for b.Loop() {
		door.Publish(1, "state", "open")
		s.AwaitMessage(b, "state")
		s.ClearMessages()
	}
}
