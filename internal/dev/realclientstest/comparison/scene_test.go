//go:build integration

package comparison

import (
	"cmp"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// patience is how long anything may take.
var patience = timelimit.Of(30 * time.Second)

// scene is one run of a scenario. Where its methods take the number of a node, a single broker
// stands for all.
type scene struct {
	*testing.T
	nodes  []node
	prefix string
	notes  []string
}

// saw notes something that a client saw.
func (s *scene) saw(format string, args ...any) {
	s.notes = append(s.notes, strings.ReplaceAll(fmt.Sprintf(format, args...), s.prefix+"/", ""))
}

// own returns a topic or a ClientID that no other scenario uses.
func (s *scene) own(name string) string { return s.prefix + "/" + name }

func (s *scene) node(i int) node { return s.nodes[i%len(s.nodes)] }

func (s *scene) socket(addr string) *net.TCPConn {
	s.Helper()
	c, err := new(net.Dialer).DialContext(s.Context(), "tcp", addr)
	require.NoError(s, err)
	s.Cleanup(func() { _ = c.Close() })
	return c.(*net.TCPConn)
}

func (s *scene) over(conn net.Conn, v packets.Version) *mqtttest.Client {
	c := mqtttest.New(s.T, conn, v)
	c.Timeout = patience
	return c
}

// dial returns a client of MQTT 3.1.1 before its CONNECT.
func (s *scene) dial(node int) *mqtttest.Client {
	return s.over(s.socket(s.node(node).tcp), packets.V311)
}

// hello returns a CONNECT with a clean start.
func (s *scene) hello(id string) *packets.Connect {
	return &packets.Connect{ClientID: s.own(id), CleanStart: true, KeepAlive: 120}
}

// withWill returns a CONNECT whose will is "offline" on the topic "state".
func (s *scene) withWill(id string) *packets.Connect {
	p := s.hello(id)
	p.Will = &packets.Will{TopicName: s.own("state"), Payload: []byte("offline"), QoS: 1}
	return p
}

// connect returns a client that has subscribed to the filters with QoS 1.
func (s *scene) connect(node int, id string, filters ...string) *mqtttest.Client {
	s.Helper()
	c := s.dial(node)
	c.Connect(s.hello(id))
	for _, f := range filters {
		c.Subscribe(1, s.own(f))
	}
	return c
}

// resume connects without a clean start.
func (s *scene) resume(node int, id string) *mqtttest.Client {
	s.Helper()
	c := s.dial(node)
	c.Connect(&packets.Connect{ClientID: s.own(id), KeepAlive: 120})
	return c
}

func (s *scene) message(qos packets.QoS, topic, payload string) *packets.Publish {
	p := &packets.Publish{QoS: qos, TopicName: s.own(topic), Payload: []byte(payload)}
	if qos > 0 {
		p.PacketID = 1
	}
	return p
}

func (s *scene) retained(qos packets.QoS, topic, payload string) *packets.Publish {
	p := s.message(qos, topic, payload)
	p.Retain = true
	return p
}

func (s *scene) subscribe(qos packets.QoS, filters ...string) *packets.Subscribe {
	p := &packets.Subscribe{PacketID: 2}
	for _, f := range filters {
		p.Subscriptions = append(p.Subscriptions, packets.Subscription{TopicFilter: s.own(f), QoS: qos})
	}
	return p
}

// bytes encodes packets of MQTT 3.1.1, so that they can be changed or sent in one write.
func (s *scene) bytes(all ...packets.Packet) (b []byte) {
	s.Helper()
	for _, p := range all {
		var err error
		b, err = packets.Append(b, p, packets.V311)
		require.NoError(s, err)
	}
	return b
}

// next notes the next n packets of a client, or fewer if its connection ends.
func (s *scene) next(c *mqtttest.Client, n int) {
	var got []string
	for range n {
		p, err := c.TryNext()
		got = append(got, describe(p, err))
		if p == nil {
			break
		}
	}
	s.saw("%s", strings.Join(got, ", "))
}

// rest notes what a client gets up to a message that pub publishes now to a topic of it.
func (s *scene) rest(c, pub *mqtttest.Client, topic string) {
	pub.PublishWith(s.message(1, topic, "end"))
	var got []string
	for {
		p, err := c.TryNext()
		if m, ok := p.(*packets.Publish); ok && string(m.Payload) == "end" {
			break
		}
		got = append(got, describe(p, err))
		if p == nil {
			break
		}
	}
	s.saw("%s", cmp.Or(strings.Join(got, ", "), "no more"))
}

// inOrder notes how many of n messages arrive with the payloads 0, 1, 2 and so on.
func (s *scene) inOrder(c *mqtttest.Client, n int) {
	for i := range n {
		p, err := c.TryNext()
		if m, ok := p.(*packets.Publish); !ok || strings.TrimSpace(string(m.Payload)) != fmt.Sprint(i) {
			s.saw("%d in order, then %s", i, describe(p, err))
			return
		}
	}
	s.saw("%d in order", n)
}

// describe describes the result of TryNext.
func describe(p packets.Packet, err error) string {
	switch p := p.(type) {
	case nil:
		if err == nil {
			return "silence"
		}
		return "closed"
	case *packets.Publish:
		text := fmt.Sprintf("%s=%s", p.TopicName, p.Payload)
		if len(p.Payload) > 20 {
			text = fmt.Sprintf("%s=(%d bytes)", p.TopicName, len(p.Payload))
		}
		if p.Retain {
			text += " retained"
		}
		return text
	case *packets.ConnAck:
		if p.ReasonCode != packets.Success {
			return "refused"
		}
	}
	return p.Type().String()
}
