//go:build integration

package processtest

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// connackOf starts the program with a file, and returns the CONNACK for an MQTT 5.0 client.
func connackOf(t *testing.T, options string) *packets.ConnAck {
	t.Helper()
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.Start(t, "-conf", writeAt(t, filepath.Join(t.TempDir(), "x.yml"), fmt.Sprintf(
		"storage-way: 0\nmqtt: {tcp: ':%d', ws: '', http: '', options: %s}\n", port, options)))
	p.Await(t, started)
	nc, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	require.NoError(t, err)
	c := newClient(t, nc, packets.V5)
	ack := c.Connect(&packets.Connect{CleanStart: true, Properties: packets.Properties{
		SessionExpiryInterval: packets.Some(uint32(1000)),
	}})
	if ack.Properties.MaximumQoS.Or(2) > 0 {
		c.Subscribe(0, "$SYS/broker/uptime")
		c.Expect(packets.TypePublish)
	}
	old, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	require.NoError(t, err)
	answer := newClient(t, old, packets.V311).TryConnect(&packets.Connect{
		CleanStart: true, ClientID: "old",
	})
	refused := answer.ReasonCode.IsError()
	require.Equal(t, ack.Properties.MaximumQoS.Or(2) == 0, refused)
	p.Interrupt(t)
	return ack
}

// Each of comqtt's capabilities has the documented effect. Missing ones have their defaults.
func TestCapabilities(t *testing.T) {
	t.Parallel()
	all := connackOf(t, "{sys-topic-resend-interval: 1, capabilities: {"+
		"maximum-session-expiry-interval: 60, maximum-packet-size: 5000, receive-maximum: 7, "+
		"topic-alias-maximum: 9, maximum-qos: 0, retain-available: 0, wildcard-sub-available: 0, "+
		"sub-id-available: 0, shared-sub-available: 0, minimum-protocol-version: 5}}").Properties
	require.EqualValues(t, 60, all.SessionExpiryInterval.Or(1))
	require.EqualValues(t, 5000, all.MaximumPacketSize.Or(1))
	require.EqualValues(t, 7, all.ReceiveMaximum.Or(1))
	require.EqualValues(t, 9, all.TopicAliasMaximum.Or(1))
	require.EqualValues(t, 0, all.MaximumQoS.Or(1))
	for name, available := range map[string]packets.Optional[byte]{
		"retain":   all.RetainAvailable,
		"wildcard": all.WildcardSubscriptionAvailable,
		"id":       all.SubscriptionIdentifierAvailable,
		"shared":   all.SharedSubscriptionAvailable,
	} {
		require.Zero(t, available.Or(1), name)
	}
	some := connackOf(t, "{sys-topic-resend-interval: 1, capabilities: {retain-available: 0}}").Properties
	require.Zero(t, some.RetainAvailable.Or(1))
	require.EqualValues(t, 1, some.WildcardSubscriptionAvailable.Or(1))
	require.EqualValues(t, 1024, some.ReceiveMaximum.Or(1))
	require.EqualValues(t, 2, some.MaximumQoS.Or(2))
}

// With the user that the manual recommends, the server refuses a Redis that evicts its keys, and
// names the key that accepts it.
func TestRedisEviction(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t, "--maxmemory-policy", "allkeys-lru",
		"--user", "ann", "on", ">sesame", "~shoal:*", "+@all", "-@dangerous", "+info", "+bgrewriteaof")
	port := programtest.FreePorts(t, 1)[0]
	conf := func(eviction bool) string {
		return writeAt(t, filepath.Join(t.TempDir(), "x.yml"), fmt.Sprintf("storage: redis\n"+
			"mqtt: {tcp: ':%d', ws: '', http: ''}\nredis: {eviction: %t, "+
			"options: {addr: '%s', username: ann, password: sesame}}\n", port, eviction, server.Addr()))
	}
	status, _, said := shoal.Output(t, "", "-conf", conf(false))
	require.Equal(t, 1, status)
	require.Contains(t, said, "allkeys-lru")
	require.Contains(t, said, "redis.eviction")
	shoal.Start(t, "-conf", conf(true)).Await(t, started)
}

// The keys of redis select the server, the user and the database.
func TestRedisOptions(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	_, err := server.Redis("ACL", "SETUSER", "ann", "on", ">sesame", "~comqtt:*", "+@all")
	require.NoError(t, err)
	port := programtest.FreePorts(t, 1)[0]
	conf := func(password string) string {
		return writeAt(t, filepath.Join(t.TempDir(), "x.yml"), fmt.Sprintf("storage-way: 3\n"+
			"mqtt: {tcp: ':%d', ws: '', http: ''}\nredis: {prefix: comqtt, queues-in-memory: true, replicas: 1, "+
			"options: {addr: '%s', username: ann, password: %s, db: 2}}\n", port, server.Addr(), password))
	}
	status, _, said := shoal.Output(t, "", "-conf", conf("wrong"))
	require.Equal(t, 1, status)
	require.Contains(t, said, "WRONGPASS")
	p := shoal.Start(t, "-conf", conf("sesame"))
	p.Await(t, started)
	programtest.Connect(t, port, "c", false).PublishRetained(1, "kept", "x")
	keys, err := server.Redis("-n", "2", "KEYS", "comqtt:*")
	require.NoError(t, err)
	require.Contains(t, keys, "comqtt:")
	away := programtest.Connect(t, port, "away", true)
	away.Subscribe(1, "queued")
	away.Disconnect()
	programtest.Connect(t, port, "c", false).Publish(1, "queued", "y")
	_, err = server.Redis("FLUSHALL")
	require.NoError(t, err)
	programtest.Connect(t, port, "away", true).ExpectPublish("queued", "y")
	p.Interrupt(t)
}

// The keys of mqtt.tls set the certificate of the server, and the authorities for client
// certificates. A changed revocation list is read again.
func TestClientCertificates(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert, key := certificate(t, dir, "server")
	known, knownKey := certificate(t, dir, "known")
	other, otherKey := certificate(t, dir, "other")
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.Start(t, "-conf", writeAt(t, filepath.Join(dir, "x.yml"), fmt.Sprintf(
		"storage-way: 0\nmqtt: {tcp: ':%d', ws: '', http: '', tls: {server-cert: %s, "+
			"server-key: %s, ca-cert: %s}}\n", port, cert, key, known)))
	p.Await(t, started)
	admitted := func(cert, key string) bool {
		pair, err := tls.LoadX509KeyPair(cert, key)
		require.NoError(t, err)
		c, err := tls.Dial("tcp", fmt.Sprint("127.0.0.1:", port),
			&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}})
		require.NoError(t, err)
		defer func() { _ = c.Close() }()
		_, _ = c.Write([]byte(connect))
		answer := make([]byte, len(connack))
		_, err = io.ReadFull(c, answer)
		return err == nil && string(answer) == connack
	}
	require.True(t, admitted(known, knownKey))
	require.False(t, admitted(other, otherKey))
	p.Interrupt(t)
	status, _, said := shoal.Output(t, "", "-check", "-conf", writeAt(t, filepath.Join(dir, "y.yml"),
		fmt.Sprintf("mqtt: {tls: {server-cert: %s, server-key: %s, ca-cert: %s, crl: [%s]}}\n",
			cert, key, known, known)))
	require.NotZero(t, status)
	require.Contains(t, said, "it must be X509 CRL")
}

// For clients of a trusted HTTP proxy, the limit for each address applies to the address in
// X-Forwarded-For.
func TestTrustedProxies(t *testing.T) {
	t.Parallel()
	for trusted, want := range map[string]bool{"127.0.0.1": true, "192.0.2.1": false} {
		port := programtest.FreePorts(t, 1)[0]
		p := shoal.Start(t, "-conf", writeAt(t, filepath.Join(t.TempDir(), "x.yml"), fmt.Sprintf(
			"storage-way: 0\nmqtt: {tcp: '', ws: '127.0.0.1:%d', http: '', ws-trusted-proxies: [%s]}\n"+
				"auth: {allow-anonymous: true}\nlimits: {connections-per-ip: 1}\n", port, trusted)))
		p.Await(t, started)
		connectFrom := func(client string) error {
			o := mqtt.NewClientOptions().AddBroker(fmt.Sprintf("ws://127.0.0.1:%d/mqtt", port)).
				SetClientID(client).SetHTTPHeaders(http.Header{"X-Forwarded-For": {client}})
			c := mqtt.NewClient(o)
			t.Cleanup(func() { c.Disconnect(0) })
			return answerToConnect(t, c)
		}
		require.NoError(t, connectFrom("203.0.113.1"))
		require.Equal(t, want, connectFrom("203.0.113.2") == nil)
		p.Interrupt(t)
	}
}

func TestFlappingClientIsBanned(t *testing.T) {
	t.Parallel()
	port := programtest.FreePorts(t, 1)[0]
	shoal.Start(t, "-conf", writeAt(t, filepath.Join(t.TempDir(), "x.yml"), fmt.Sprintf(
		"storage: memory\nmqtt: {tcp: '127.0.0.1:%d', ws: '', http: ''}\n"+
			"limits: {flapping: {connections: 2}}\n", port))).Await(t, started)
	connect := func(id string) packets.ReasonCode {
		nc, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		require.NoError(t, err)
		return newClient(t, nc, packets.V5).TryConnect(&packets.Connect{ClientID: id}).ReasonCode
	}
	for _, want := range []packets.ReasonCode{packets.Success, packets.Success, packets.Banned, packets.Banned} {
		require.Equal(t, want, connect("restless"))
	}
	require.Equal(t, packets.Success, connect("calm"))
}
