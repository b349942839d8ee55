//go:build integration

package mosquittoconf

import (
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// Random topic lines give each message the same topic in mosquitto and after the conversion, and
// the highest QoS that mosquitto uses. With MQTT 5 that sends a copy for each line.
func TestTopicLinesBesideMosquitto(t *testing.T) {
	for seed := range longtest.Or[uint64](t, 1, 60) {
		random := rand.New(rand.NewPCG(seed, 1))
		pick := func(words ...string) string { return words[random.IntN(len(words))] }
		lines := []string{"topic mark both 2"}
		for range 2 + random.IntN(4) {
			lines = append(lines, strings.Join([]string{
				"topic", pick("a/#", "a/+", "+/b", "a/b", "+/+", "+/+/#", "a/b/#"), pick("out", "in", "both"),
				pick("0", "1", "2"), pick(`""`, `""`, "a/", "l/"), pick(`""`, `""`, "a/", "r/"),
			}, " "))
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			section := func(far *testservers.Server) []string {
				return append([]string{
					"max_inflight_messages 100", // its bridge would send 0 as the Receive Maximum
					"connection b", "address " + far.Addr(), "notifications false",
					"bridge_protocol_version mqttv50",
					"bridge_attempt_unsubscribe false", // or an out line ends the subscription of an in line
				}, lines...)
			}
			far := testservers.Mosquitto(t)
			want := crossings(t, testservers.Mosquitto(t, section(far)...).Addr(), far.Addr())

			far = testservers.Mosquitto(t)
			b := convertBridge(t, strings.Join(section(far), ";")).settings.Bridges["b"]
			cfg := mqtt.Config{Addresses: b.Addresses, ClientID: b.ClientID}
			for _, e := range b.Topics {
				rule := mqtt.Rule{
					Filter: e.Filter, LocalPrefix: e.LocalPrefix, RemotePrefix: e.RemotePrefix,
					QoS: packets.QoS(e.QoS), QoS0: e.QoS == 0,
				}
				if e.Direction != "in" {
					cfg.Out = append(cfg.Out, rule)
				}
				if e.Direction != "out" {
					cfg.In = append(cfg.In, rule)
				}
			}
			near := bridgetest.Start(t, mqtt.New(cfg), shoal.WithListen("tcp://127.0.0.1:0"))
			require.Equal(t, want, crossings(t, near.Addrs()[0].String(), far.Addr()), "%q", lines)
		})
	}
}

// crossings publishes on both brokers, and returns the highest QoS of each message that crosses.
func crossings(t *testing.T, near, far string) map[string]packets.QoS {
	t.Helper()
	join := func(address string) *mqtttest.Client {
		nc, err := net.Dial("tcp", address)
		require.NoError(t, err)
		c := mqtttest.New(t, nc, packets.V5)
		c.Connect(&packets.Connect{ProtocolVersion: packets.V5, ClientID: "test", CleanStart: true})
		c.SubscribeWith(&packets.Subscribe{
			Subscriptions: []packets.Subscription{{TopicFilter: "#", QoS: 2, NoLocal: true}},
		})
		return c
	}
	here, there := join(near), join(far)
	found := make(map[string]packets.QoS)
	// next answers the next packet, and returns it.
	next := func(c *mqtttest.Client) packets.Packet {
		packet, err := c.Read(bridgetest.Patience)
		require.NoError(t, err)
		switch p := packet.(type) {
		case *packets.PubRec:
			c.Send(&packets.PubRel{PacketID: p.PacketID})
		case *packets.PubRel:
			c.Send(&packets.PubComp{PacketID: p.PacketID})
		case *packets.Publish:
			key := string(p.Payload) + " as " + p.TopicName
			found[key] = max(found[key], p.QoS)
			if p.QoS == 1 {
				c.Send(&packets.PubAck{PacketID: p.PacketID})
			} else if p.QoS == 2 {
				c.Send(&packets.PubRec{PacketID: p.PacketID})
			}
		}
		return packet
	}
	publish := func(c *mqtttest.Client, topic, payload string) {
		c.Send(&packets.Publish{
			TopicName: topic, Payload: []byte(payload), QoS: 2, PacketID: 1, Retain: topic == "mark",
		})
		for done := false; !done; {
			_, done = next(c).(*packets.PubComp)
		}
	}
	mark := func(from, to *mqtttest.Client, payload string) {
		publish(from, "mark", payload)
		for found[payload+" as mark"] == 0 {
			next(to)
		}
	}
	mark(there, here, "subscribed")
	mark(here, there, "all subscribed") // it follows the SUBSCRIBE packets
	for direction, ends := range map[string][2]*mqtttest.Client{"out": {here, there}, "in": {there, here}} {
		for _, prefix := range []string{"", "a/", "l/", "r/"} {
			for _, rest := range []string{"a/b", "a/c", "c/b", "c/c", "a/b/c"} {
				publish(ends[0], prefix+rest, direction+" "+prefix+rest)
			}
		}
		mark(ends[0], ends[1], direction)
	}
	return found
}

// Each directive in the installed manual of mosquitto is known, and is either taken by the
// translation or has a note or a remedy of its own.
func TestAllDirectivesOfTheManual(t *testing.T) {
	for name, scope := range scopes {
		conf := secure + name + " 1"
		if scope == ofBridge {
			conf = bridging + name + " 1"
		} else if scope == ofBroker {
			conf = name + " 1;" + secure
		}
		if _, err := convert(t, conf); err != nil {
			require.NotRegexp(t, "cannot be translated|no listener", err.Error(), name)
		}
	}
	f, err := os.Open("/usr/share/man/man5/mosquitto.conf.5.gz")
	if err != nil {
		t.Skip("the manual of mosquitto is not installed")
	}
	defer func() { _ = f.Close() }()
	unpacked, err := gzip.NewReader(f)
	require.NoError(t, err)
	manual, err := io.ReadAll(unpacked)
	require.NoError(t, err)
	found := regexp.MustCompile(`\.PP\n\\fB([a-z][^\n]*?)\\fR[^\n]*\n\.RS`).FindAllSubmatch(manual, -1)
	require.Greater(t, len(found), 90)
	for _, m := range found {
		require.Contains(t, scopes, nameOf(strings.ReplaceAll(string(m[1]), `\&`, "")))
	}
}
