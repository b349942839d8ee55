//go:build integration

package processtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// site is a directory with a configuration file, and the program that runs in it. In its files,
// PORT0 to PORT7 stand for free ports, and TLS for the keys of a listener with client certificates.
type site struct {
	*programtest.Process
	t         *testing.T
	dir       string
	ports     []int
	authority *authtest.Authority
	words     *strings.Replacer
	reloads   int
}

const tokenKey = "a key of thirty-two bytes or more"

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{
		t: t, dir: t.TempDir(), ports: programtest.FreePorts(t, 8),
		authority: authtest.NewAuthority(t),
	}
	ca, cert, key := s.authority.Files(t, new(s.authority.Issue(t, nil)))
	pairs := []string{
		"TLS", fmt.Sprintf("ca-cert: %s, server-cert: %s, server-key: %s", ca, cert, key),
	}
	for i, port := range s.ports {
		pairs = append(pairs, fmt.Sprint("PORT", i), fmt.Sprint("127.0.0.1:", port))
	}
	s.words = strings.NewReplacer(pairs...)
	hash, err := password.Make(password.Mosquitto, []byte("secret"))
	require.NoError(t, err)
	s.file("passwd", "ann:"+hash+"\nbob:"+hash+"\n")
	s.file("token.key", tokenKey+"\n")
	return s
}

func (s *site) file(name, text string) {
	writeAt(s.t, filepath.Join(s.dir, name), s.words.Replace(text))
}

// start starts the program. Without a configuration, it has the last one.
func (s *site) start(conf string, env ...string) {
	s.t.Helper()
	if conf != "" {
		s.file("shoal.yml", conf)
	}
	s.Process = shoal.StartIn(s.t, s.dir, env, "-conf", "shoal.yml", "-http", "")
	s.reloads = 0
	s.Await(s.t, started)
}

func (s *site) reload(conf string) string {
	s.t.Helper()
	s.file("shoal.yml", conf)
	s.reloads++
	return hangUp(s.t, s.Process, s.reloads)
}

// login is what a client shows. With a name for a certificate, or with secure, it uses TLS.
type login struct {
	id, user, password, certificate string
	secure                          bool
	will                            *packets.Will
}

func (s *site) dial(port int, l login) *mqtttest.Client {
	s.t.Helper()
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", s.ports[port]))
	require.NoError(s.t, err)
	if l.secure || l.certificate != "" {
		conf := &tls.Config{RootCAs: s.authority.Pool, ServerName: "localhost"}
		if l.certificate != "" {
			conf.Certificates = append(conf.Certificates, s.authority.Issue(s.t,
				func(c *x509.Certificate) { c.Subject.CommonName = l.certificate }))
		}
		conn = tls.Client(conn, conf)
	}
	return newClient(s.t, conn, packets.V5)
}

func (l login) packet() *packets.Connect {
	p := &packets.Connect{ClientID: l.id, Will: l.will}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	if l.user != "" {
		p.UserName = packets.Some(l.user)
	}
	if l.password != "" {
		p.Password = []byte(l.password)
	}
	return p
}

func (s *site) connect(port int, l login) (*mqtttest.Client, *packets.ConnAck) {
	s.t.Helper()
	c := s.dial(port, l)
	return c, c.Connect(l.packet())
}

func (s *site) refuses(code packets.ReasonCode, port int, l login) {
	s.t.Helper()
	c := s.dial(port, l)
	defer c.Close()
	require.Equal(s.t, code, c.TryConnect(l.packet()).ReasonCode, "%+v", l)
}

// mayOnly checks that a client may publish to one topic, and not to the others.
func mayOnly(t *testing.T, c *mqtttest.Client, allowed string, denied ...string) {
	t.Helper()
	require.False(t, c.Publish(1, allowed, "x").IsError(), allowed)
	for _, topic := range denied {
		require.Equal(t, packets.NotAuthorized, c.Publish(1, topic, "x"), topic)
	}
}

func token(t *testing.T, user string) string {
	t.Helper()
	text, err := jwt.NewWithClaims(jwt.SigningMethodHS256,
		jwt.MapClaims{"sub": user, "exp": time.Now().Add(time.Hour).Unix()}).SignedString([]byte(tokenKey))
	require.NoError(t, err)
	return text
}

const fourSources = `
listeners:
  - {address: "tcp://PORT0", sources: [anonymous]}
  - {address: "tcp://PORT1", sources: [staff, tokens]}
  - {address: "tls://PORT2", sources: [devices, staff], tls: {TLS, cert-optional: true}}
  - {address: "tcp://PORT3", sources: [staff, guests]}
sources:
  staff: {type: mosquitto, password-file: passwd, acl-file: staff.acl}
  guests: {type: anonymous, acl-file: staff.acl}
  devices: {type: certificate, acl-file: devices.acl}
  tokens:
    type: jwt
    secret-file: token.key
    rules: [{allow: both, topic: "app/%u/#"}]
`

func withFourSources(t *testing.T) *site {
	t.Helper()
	s := newSite(t)
	s.file("staff.acl", "topic lobby\nuser ann\ntopic office/#\n")
	s.file("devices.acl", "pattern devices/%u/#\n")
	s.start(fourSources)
	return s
}

// Each listener asks its own sources, and a name has only the permissions that its source gives it.
func TestSourcesOfListeners(t *testing.T) {
	t.Parallel()
	s := withFourSources(t)
	const office, app, device = "office/a", "app/ann/a", "devices/ann/a"
	c, _ := s.connect(0, login{id: "local"})
	mayOnly(t, c, office)
	c, _ = s.connect(1, login{id: "staff", user: "ann", password: "secret"})
	mayOnly(t, c, office, app, device)
	c, _ = s.connect(1, login{id: "token", user: "ann", password: token(t, "ann")})
	mayOnly(t, c, app, office, device)
	c, _ = s.connect(2, login{id: "device", certificate: "ann", user: "bob"})
	mayOnly(t, c, device, office, app, "devices/bob/a")
	c, _ = s.connect(2, login{id: "no certificate", secure: true, user: "ann", password: "secret"})
	mayOnly(t, c, office, device)
	c, _ = s.connect(3, login{id: "guest"})
	mayOnly(t, c, "lobby", office)

	const bad = packets.BadUserNameOrPassword
	s.refuses(bad, 1, login{id: "x"})
	s.refuses(bad, 2, login{id: "x", secure: true})
	s.refuses(bad, 3, login{id: "x", user: "ann", password: "wrong"})
	s.refuses(bad, 3, login{id: "x", user: "ann"})
	s.refuses(bad, 3, login{id: "x", user: "ann", password: token(t, "ann")})
	require.NotContains(t, strings.Join(s.Lines(), "\n"), ":1883", "a default listener is open")
	s.Interrupt(t)
}

// The same name from another source gets neither the session nor the permissions for a will, even
// after the program was killed.
func TestSourcesKeepTheirSessions(t *testing.T) {
	t.Parallel()
	s := withFourSources(t)
	will := func(topic string) *packets.Will {
		return &packets.Will{TopicName: topic, Payload: []byte("gone"), QoS: 1}
	}
	ann := login{id: "c", user: "ann", password: "secret"}
	c, _ := s.connect(1, ann)
	c.Subscribe(1, "office/#")
	c.Disconnect()
	local, _ := s.connect(0, login{id: "local"})
	local.Subscribe(1, "devices/#")
	local.Publish(1, "office/a", "for ann")
	s.connect(2, login{id: "d", certificate: "ann", will: will("devices/ann/state")})
	for range 2 {
		s.refuses(packets.NotAuthorized, 0, login{id: "c", user: "ann"})
		s.refuses(packets.NotAuthorized, 1, login{id: "c", password: token(t, "ann")})
		s.refuses(packets.NotAuthorized, 2, login{id: "c", certificate: "ann"})
		s.Kill()
		s.start("")
	}
	local, _ = s.connect(0, login{id: "local"})
	local.ExpectPublish("devices/ann/state", "gone")
	c, _ = s.connect(3, ann) // another listener of the same source
	c.ExpectPublish("office/a", "for ann")
	s.Interrupt(t)
}

// Sessions stay when a file with the older keys is written anew, and when an open broker gets users.
func TestSessionsOutliveTheMoveToSources(t *testing.T) {
	t.Parallel()
	for _, before := range longtest.Cases(t, map[string]string{
		"passwords": "auth: {password-file: passwd}\nmqtt: {tcp: 'PORT1', ws: ''}",
		"open":      "mqtt: {tcp: 'PORT1', ws: ''}",
		"anonymous": "listeners: [{address: 'tcp://PORT1', sources: [anonymous]}]",
	}, "passwords") {
		s := newSite(t)
		s.file("staff.acl", "pattern #\n")
		s.file("devices.acl", "pattern #\n")
		s.start(before)
		ann := login{id: "c", user: "ann", password: "secret"}
		c, _ := s.connect(1, ann)
		c.Subscribe(1, "a")
		c.Disconnect()
		c, _ = s.connect(1, login{id: "pub", user: "bob", password: "secret"})
		c.Publish(1, "a", "kept")
		s.Interrupt(t)
		s.start(fourSources)
		c, _ = s.connect(1, ann)
		c.ExpectPublish("a", "kept")
		s.refuses(packets.NotAuthorized, 1, login{id: "c", password: token(t, "ann")})
		s.Interrupt(t)
	}
}

func TestKeysOfAListener(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.start(`
storage: memory
listeners:
  - {address: "tcp://PORT0", sources: [anonymous]}
  - {address: "tcp://PORT1", sources: [staff], mount-point: site, user-as-client-id: true}
  - {address: "tcp://PORT2", sources: [anonymous], connections: 1, user-as-client-id: true}
  - {address: "tcp://PORT3", sources: [staff], trusted-proxies: [127.0.0.1]}
sources:
  staff: {type: mosquitto, password-file: passwd}
`)
	local, _ := s.connect(0, login{id: "local"})
	local.Subscribe(1, "#")
	c, _ := s.connect(1, login{id: "one", user: "ann", password: "secret"})
	c.Publish(1, "a", "mounted")
	local.ExpectPublish("site/a", "mounted")
	_, ack := s.connect(1, login{id: "two", user: "ann", password: "secret"})
	require.True(t, ack.SessionPresent)
	c.ExpectDisconnect(packets.SessionTakenOver)

	s.connect(2, login{id: "first", user: "first"})
	s.refuses(packets.ServerBusy, 2, login{id: "second", user: "second"})

	for word, want := range map[string]packets.ReasonCode{
		"secret": packets.Success, "wrong": packets.BadUserNameOrPassword,
	} {
		l := login{id: "proxied", user: "ann", password: word}
		c = s.dial(3, l)
		c.SendRaw([]byte("PROXY TCP4 192.0.2.1 192.0.2.2 1000 1883\r\n"))
		require.Equal(t, want, c.TryConnect(l.packet()).ReasonCode)
	}
	s.Interrupt(t)
}

// SIGHUP disconnects only the clients whose login is no longer valid.
func TestReloadOfSources(t *testing.T) {
	t.Parallel()
	s := withFourSources(t)
	local, _ := s.connect(0, login{id: "local"})
	staff, _ := s.connect(1, login{id: "staff", user: "ann", password: "secret"})
	app, _ := s.connect(1, login{id: "token", password: token(t, "ann")})
	device, _ := s.connect(2, login{id: "device", certificate: "ann"})
	require.NotContains(t, s.reload(fourSources), "sources.")

	conf := strings.NewReplacer(`"app/%u/#"`, `"new/%u/#"`, "acl-file: devices.acl",
		"rules: [{allow: publish, topic: up/%u}]").Replace(fourSources)
	require.Contains(t, s.reload(conf), `sources.devices sources.tokens staff.acl]" needs_restart=[]`)
	mayOnly(t, app, "new/ann/a", "app/ann/a")
	mayOnly(t, device, "up/ann", "devices/ann/a")

	s.file("users.yml", "users: [")
	s.file("shoal.yml", strings.Replace(conf, "[anonymous]", "[broken]", 1)+
		"  broken: {type: file, path: users.yml}\n")
	s.Signal(t, syscall.SIGHUP)
	s.Await(t, "was not reloaded")
	mayOnly(t, local, "a")

	s.file("token.key", strings.ToUpper(tokenKey))
	require.Contains(t, s.reload(conf), "sources.tokens")
	app.ExpectDisconnect(packets.NotAuthorized)

	require.Contains(t, s.reload(strings.Replace(conf, "[anonymous]", "[staff]", 1)), "listeners[0]")
	local.ExpectDisconnect(packets.NotAuthorized)
	s.refuses(packets.BadUserNameOrPassword, 0, login{id: "local"})
	mayOnly(t, staff, "office/a")
	mayOnly(t, device, "up/ann")
	s.Interrupt(t)
}

// A broker that has started without sources applies its first users, and their access rules.
func TestFirstSourceIsApplied(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	const open = "mqtt: {tcp: 'PORT0', ws: ''}\n"
	s.start(open)
	anonymous := programtest.Connect(t, s.ports[0], "ann", true)
	anonymous.Subscribe(1, "#")
	s.file("acl", "user ann\ntopic office/#\nuser bob\ntopic #\n")
	said := s.reload(open + "auth: {password-file: passwd, acl-file: acl}\n")
	require.Contains(t, said, "needs_restart=[]")
	anonymous.AwaitEnd()
	s.refuses(packets.BadUserNameOrPassword, 0, login{id: "stranger"})

	bob := programtest.ConnectURL(t, fmt.Sprint("tcp://bob:secret@127.0.0.1:", s.ports[0]), "bob", false)
	bob.Publish(1, "secret", "no")
	bob.Publish(1, "office/a", "yes")
	ann := programtest.ConnectURL(t, fmt.Sprint("tcp://ann:secret@127.0.0.1:", s.ports[0]), "ann", true)
	ann.ExpectPublish("office/a", "yes")
	ann.ExpectQuiet()
	s.Interrupt(t)
}

// Every kind of listener asks its own sources, also where two have the same port.
func TestSourcesOnEveryTransport(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.start(`
storage: memory
mqtt: {ws: "PORT1", sources: [staff]}
listeners:
  - {address: "quic://PORT0", sources: [devices], tls: {TLS}}
  - {address: "tcp://PORT0", sources: [anonymous], trusted-proxies: [127.0.0.1]}
  - {address: "unix://mqtt.sock", sources: [staff]}
sources:
  staff: {type: mosquitto, password-file: passwd}
  devices: {type: certificate, rules: [{allow: both, topic: "%u"}]}
`)
	for name, dial := range map[string]func() (net.Conn, error){
		"unix": func() (net.Conn, error) { return net.Dial("unix", filepath.Join(s.dir, "mqtt.sock")) },
		"ws": func() (net.Conn, error) {
			return mqtttest.DialWebSocket(t.Context(), s.words.Replace("ws://PORT1/any"),
				func(context.Context) (net.Conn, error) { return net.Dial("tcp", s.words.Replace("PORT1")) })
		},
	} {
		for _, word := range []string{"secret", "wrong"} {
			conn, err := dial()
			require.NoError(t, err)
			ack := newClient(t, conn, packets.V5).TryConnect(
				login{id: name, user: "ann", password: word}.packet())
			require.Equal(t, word == "wrong", ack.ReasonCode.IsError(), name)
		}
	}
	q, err := quic.DialAddr(t.Context(), s.words.Replace("PORT0"), &tls.Config{
		RootCAs: s.authority.Pool, NextProtos: []string{"mqtt"},
		Certificates: []tls.Certificate{s.authority.Issue(t, nil)},
	}, nil)
	require.NoError(t, err)
	stream, err := q.OpenStreamSync(t.Context())
	require.NoError(t, err)
	c := newClient(t, quicConn{stream, q}, packets.V5)
	c.Connect(login{id: "quic"}.packet())
	mayOnly(t, c, "localhost", "other")
	require.NoError(t, q.CloseWithError(0, ""))
	s.Interrupt(t)
}

// quicConn is a stream as a net.Conn.
type quicConn struct {
	*quic.Stream
	conn *quic.Conn
}

func (q quicConn) LocalAddr() net.Addr  { return q.conn.LocalAddr() }
func (q quicConn) RemoteAddr() net.Addr { return q.conn.RemoteAddr() }

// A TLS session from one listener does not bring its certificate to a listener that trusts another
// authority.
func TestResumedSessionOfAnotherListener(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	own := s.authority.Issue(t, nil)
	_, cert, key := s.authority.Files(t, &own)
	other, _, _ := authtest.NewAuthority(t).Files(t, &own)
	s.start(fmt.Sprintf(`
storage: memory
listeners:
  - {address: "tls://PORT0", sources: [devices], tls: {TLS}}
  - address: tls://PORT1
    sources: [admins]
    tls: {server-cert: %s, server-key: %s, ca-cert: %s, cert-optional: true}
sources: {devices: {type: certificate}, admins: {type: certificate}}
`, cert, key, other))
	conf := &tls.Config{
		RootCAs: s.authority.Pool, ServerName: "localhost", Certificates: []tls.Certificate{own},
		ClientSessionCache: tls.NewLRUClientSessionCache(1),
	}
	for i, port := range []string{"PORT0", "PORT0", "PORT1"} {
		conn, err := tls.Dial("tcp", s.words.Replace(port), conf)
		require.NoError(t, err)
		ack := newClient(t, conn, packets.V5).TryConnect(login{id: fmt.Sprint(i)}.packet())
		require.Equal(t, i == 1, conn.ConnectionState().DidResume)
		require.Equal(t, i == 2, ack.ReasonCode.IsError())
		conf.Certificates = nil
	}
	s.Interrupt(t)
}
