//go:build integration

package durability_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// receiver is a client that recognises copies of QoS 2 messages by their packet identifiers, also
// on a later connection. It fails the test if that makes it lose a message.
type receiver struct {
	t          *testing.T
	client     *mqtttest.Client
	unreleased map[uint16]string // the payloads, by packet identifier
	got        []string
	// ignores chooses the messages that stay unanswered on this connection. It may be nil.
	ignores func(*packets.Publish) bool
}

func newReceiver(t *testing.T, c *clustertest.Cluster, node int, window uint16) *receiver {
	r := &receiver{t: t, unreleased: make(map[uint16]string)}
	r.connect(c, node, window)
	r.client.Send(&packets.Subscribe{
		PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: "t/#", QoS: 2}},
	})
	require.True(t, r.step())
	return r
}

func (r *receiver) connect(c *clustertest.Cluster, node int, window uint16) {
	r.ignores = nil
	r.client = mqtt.Connect(r.t, c, node, "sub", mqtt.Expiry(3600), func(p *packets.Connect) {
		p.Properties.ReceiveMaximum = packets.Some(window)
	})
}

// step handles one packet, and returns false if none comes.
func (r *receiver) step() bool {
	p, err := r.client.Read(3 * time.Second)
	switch p := p.(type) {
	case *packets.Publish:
		r.take(p)
	case *packets.PubRel:
		delete(r.unreleased, p.PacketID)
		r.client.Send(&packets.PubComp{PacketID: p.PacketID})
	}
	return err == nil
}

func (r *receiver) take(p *packets.Publish) {
	if first, isCopy := r.unreleased[p.PacketID]; isCopy {
		require.Equal(r.t, first, string(p.Payload), "the identifier %d is in use", p.PacketID)
	} else {
		r.got = append(r.got, string(p.Payload))
	}
	if p.QoS == 2 {
		r.unreleased[p.PacketID] = string(p.Payload)
	}
	switch {
	case r.ignores != nil && r.ignores(p):
	case p.QoS == 1:
		r.client.Send(&packets.PubAck{PacketID: p.PacketID})
	default:
		r.client.Send(&packets.PubRec{PacketID: p.PacketID})
	}
}

// until handles packets until n messages have come.
func (r *receiver) until(n int) {
	for len(r.got) < n {
		require.True(r.t, r.step(), "%d of %d messages have come", len(r.got), n)
	}
}

// rest handles the remaining packets, and returns all payloads that start with prefix.
func (r *receiver) rest(prefix string) []string {
	for more := true; more; {
		more = r.step()
	}
	isOther := func(payload string) bool { return !strings.HasPrefix(payload, prefix) }
	return slices.DeleteFunc(slices.Clone(r.got), isOther)
}

// publishMany publishes n messages like m, each to a topic of its own below that of m. It returns
// their payloads, which are the payload of m and a number.
func publishMany(t *testing.T, b *shoal.Broker, n int, m shoal.Message) (payloads []string) {
	list := make([]shoal.Message, n)
	for i := range list {
		list[i] = m
		list[i].TopicName = fmt.Sprint(m.TopicName, "/", i)
		list[i].Payload = fmt.Append(slices.Clone(m.Payload), i)
		payloads = append(payloads, string(list[i].Payload))
	}
	for batch := range slices.Chunk(list, 500) {
		for _, err := range b.PublishBatch(t.Context(), batch) {
			require.NoError(t, err)
		}
	}
	return payloads
}

// The identifier of a QoS 2 message is in use by one that has stayed unanswered. The node fails
// before the others know that it has sent the message. The successor chooses the same substitute.
func TestSubstituteIdentifierSurvivesAFailover(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		const identifiers = 65535
		r := newReceiver(t, c, 2, 1000)
		r.ignores = func(p *packets.Publish) bool { return p.QoS == 2 }
		b := c.Node(2).Broker()
		publishMany(t, b, 2, shoal.Message{TopicName: "t", QoS: 2, Payload: []byte("open")})
		publishMany(t, b, identifiers-2, shoal.Message{TopicName: "t", QoS: 1})
		require.Len(t, r.rest(""), identifiers)
		for other := range 2 {
			c.Network().SetDelay(c.Node(2).Name, c.Node(other).Name, 20*time.Millisecond)
		}
		mqtt.Connect(t, c, 0, "pub").
			PublishAsync(&packets.Publish{TopicName: "t/x", QoS: 2, Payload: []byte("once")})
		r.until(identifiers + 1)
		c.Partition([]int{2}, []int{0, 1})
		c.Kill(2)
		time.Sleep(10 * time.Second)
		r.connect(c, 1, 1000)
		require.Equal(t, []string{"once"}, r.rest("once"))
		require.Empty(t, r.unreleased)
	})
}

// Messages are held while a whole round of identifiers is used for retained ones. After a failover
// the held messages come first, and must not take the identifiers of those in flight.
func TestHeldMessagesTakeNoIdentifierThatIsInUse(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(0).Broker()
		publishMany(t, b, 67_000, shoal.Message{TopicName: "t/r", QoS: 2, Retain: true})
		time.Sleep(time.Second)
		r := newReceiver(t, c, 2, 100)
		held := publishMany(t, b, 1000, shoal.Message{TopicName: "t", QoS: 2, Payload: []byte("held")})
		r.until(60_000)
		r.ignores = func(p *packets.Publish) bool { return p.PacketID > 600 && p.PacketID <= 700 }
		require.Empty(t, r.rest("held"))
		c.Kill(2)
		time.Sleep(10 * time.Second)
		r.connect(c, 1, 100)
		require.Equal(t, held, r.rest("held"))
	})
}
