// Package mqtt connects the client of package mqtttest to a cluster under test.
package mqtt

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Timeout is the time limit of each call of a client. It covers an election and a failover.
const Timeout = 20 * time.Second

// ConnectOption changes a CONNECT before it is sent.
type ConnectOption func(*packets.Connect)

// Clean asks for a new session.
func Clean(p *packets.Connect) { p.CleanStart = true }

// Expiry asks for a session that persists for so many seconds after its connection.
func Expiry(seconds uint32) ConnectOption {
	return func(p *packets.Connect) { p.Properties.SessionExpiryInterval = packets.Some(seconds) }
}

// Will adds a will, which is published so many seconds after the connection has ended.
func Will(topic, payload string, qos packets.QoS, delay uint32) ConnectOption {
	return func(p *packets.Connect) {
		p.Will = &packets.Will{TopicName: topic, Payload: []byte(payload), QoS: qos}
		if delay > 0 {
			p.Will.Properties.WillDelayInterval = packets.Some(delay)
		}
	}
}

// Over returns an MQTT 5 client that acknowledges only what the test tells it to.
func Over(t *testing.T, conn net.Conn) *mqtttest.Client {
	cl := mqtttest.New(t, conn, packets.V5)
	cl.Manual = true
	cl.Timeout = Timeout
	return cl
}

// Dial opens a connection to a node and says nothing yet.
func Dial(t *testing.T, c *clustertest.Cluster, node int) *mqtttest.Client {
	t.Helper()
	return Over(t, c.Dial(t, node))
}

// Connect connects a client to a node and expects to be accepted.
func Connect(t *testing.T, c *clustertest.Cluster, node int, id string,
	opts ...ConnectOption,
) *mqtttest.Client {
	t.Helper()
	cl := Dial(t, c, node)
	cl.Connect(connectPacket(id, opts))
	return cl
}

// SendConnect sends a CONNECT and does not wait for the answer.
func SendConnect(c *mqtttest.Client, id string, opts ...ConnectOption) {
	c.T.Helper()
	c.Send(connectPacket(id, opts))
}

func connectPacket(id string, opts []ConnectOption) *packets.Connect {
	p := &packets.Connect{ProtocolVersion: packets.V5, ClientID: id}
	for _, o := range opts {
		o(p)
	}
	return p
}

// Once expects the payload "once", and nothing else for a second.
func Once(s *mqtttest.Client) {
	s.T.Helper()
	require.Equal(s.T, "once", string(s.Receive().Payload))
	s.ExpectNoMessage(time.Second)
}

// AwaitCode publishes QoS 1 until the acknowledgement has the code, for a while: routes that
// are no longer needed go in the background.
func AwaitCode(pub *mqtttest.Client, topic string, want packets.ReasonCode) (code packets.ReasonCode) {
	for range 50 {
		code = pub.Publish(1, topic, "x")
		if code == want {
			return code
		}
		time.Sleep(100 * time.Millisecond)
	}
	return code
}

// Numbered returns n payloads that say their place.
func Numbered(n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf("%06d", i)
	}
	return list
}
