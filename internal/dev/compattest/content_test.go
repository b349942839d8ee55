package compattest_test

import (
	"math"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// This file has the content of each data set: fill writes it with a released version, and find
// expects it from this one. The committed data sets do not change, so find must keep accepting
// them when fill gets more content.

// forever is an interval of 136 years, so that nothing expires while a data set is in use.
const forever = math.MaxUint32 - 1

// brokers is a single broker, or the nodes of a cluster.
type brokers []*shoal.Broker

// at returns node n, or the single broker.
func (b brokers) at(n int) *shoal.Broker { return b[n%len(b)] }

func (b brokers) dial(t *testing.T, n int, v packets.Version) *mqtttest.Client {
	t.Helper()
	conn, err := b.at(n).Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, v)
	c.Timeout = time.Minute
	return c
}

// connect connects a client with a persistent session to node n.
func (b brokers) connect(t *testing.T, n int, id string, present bool,
	will *packets.Will,
) *mqtttest.Client {
	t.Helper()
	v := packets.V5
	if id == "v3" {
		v = packets.V311
	}
	c := b.dial(t, n, v)
	ack := c.Connect(&packets.Connect{
		ClientID: id, Will: will,
		Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](forever)},
	})
	require.Equal(t, present, ack.SessionPresent, "session present for %s", id)
	return c
}

func (b brokers) visitor(t *testing.T, n int, id string) *mqtttest.Client {
	t.Helper()
	c := b.dial(t, n, packets.V5)
	c.Connect(&packets.Connect{ClientID: id, CleanStart: true})
	return c
}

func properties() packets.Properties {
	return packets.Properties{
		PayloadFormatIndicator: packets.Some[byte](1),
		MessageExpiryInterval:  packets.Some[uint32](forever),
		ContentType:            packets.Some("text/plain"),
		ResponseTopic:          packets.Some("reply"),
		CorrelationData:        []byte{0, 1, 255},
		UserProperties:         []packets.UserProperty{{Key: "k", Value: "1"}, {Key: "k", Value: "2"}},
	}
}

func requireProperties(t *testing.T, p *packets.Publish, identifiers ...uint32) {
	t.Helper()
	want, got := properties(), p.Properties
	require.True(t, got.MessageExpiryInterval.Set)
	want.MessageExpiryInterval = got.MessageExpiryInterval // it counts down [MQTT-3.3.2-6]
	want.SubscriptionIdentifiers = identifiers
	require.Equal(t, want, got)
}

func bans() []shoal.Ban {
	return []shoal.Ban{
		{ClientID: "banned", Reason: "by client ID"},
		{Principal: "mallory", Until: time.Date(2200, 1, 2, 3, 4, 5, 0, time.UTC)},
		{Address: netip.MustParsePrefix("192.0.2.0/24")},
	}
}

func publish(t *testing.T, c *mqtttest.Client, p *packets.Publish) {
	t.Helper()
	require.False(t, c.PublishWith(p).IsError())
}

func send(t *testing.T, c *mqtttest.Client, qos packets.QoS, topic, payload string) {
	t.Helper()
	publish(t, c, &packets.Publish{QoS: qos, TopicName: topic, Payload: []byte(payload)})
}

func expect(t *testing.T, c *mqtttest.Client, qos packets.QoS, topic, payload string,
) *packets.Publish {
	t.Helper()
	p := c.ExpectPublish(topic, payload)
	require.Equal(t, qos, p.QoS, "QoS of %s", payload)
	return p
}

// unreleased is a message whose publisher has got the PUBREC and has not sent the PUBREL.
func unreleased() *packets.Publish {
	return &packets.Publish{QoS: 2, PacketID: 77, TopicName: "once", Payload: []byte("unreleased")}
}

func fill(t *testing.T, b brokers) {
	t.Helper()
	pub := b.visitor(t, 0, "publisher")
	fillSubscriptions(t, b, pub)
	fillInFlight(t, b, pub)
	fillWills(t, b)
	for _, p := range []*packets.Publish{
		{TopicName: "retained/a", Payload: []byte("replaced")},
		{TopicName: "retained/a", Payload: []byte("a"), Properties: properties()},
		{TopicName: "retained/deleted", Payload: []byte("deleted")},
		{TopicName: "retained/deleted"},
	} {
		p.QoS = 1
		p.Retain = true
		publish(t, pub, p)
	}
	for _, ban := range bans() {
		require.NoError(t, b.at(1).Ban(t.Context(), ban))
	}
	// A crash may lose what the broker has not acknowledged. This is acknowledged after it.
	publish(t, pub, &packets.Publish{
		QoS: 2, Retain: true, TopicName: "retained/b", Payload: []byte("b"),
	})
}

func findSessions(t *testing.T, b brokers) {
	t.Helper()
	pub := b.visitor(t, 2, "publisher")
	findSubscriptions(t, b, pub)
	findInFlight(t, b, pub)
}

func findRetainedAndBans(t *testing.T, b brokers) {
	t.Helper()

	for n := range b {
		c := b.visitor(t, n, "reader")
		c.Subscribe(2, "retained/a")
		p := expect(t, c, 1, "retained/a", "a")
		require.True(t, p.Retain)
		requireProperties(t, p)
		c.Subscribe(2, "retained/deleted", "retained/b")
		expect(t, c, 2, "retained/b", "b")
		c.ExpectQuiet()
		c.Disconnect()

		got := b.at(n).Bans()
		for i := range got {
			got[i].Until = got[i].Until.UTC()
		}
		require.ElementsMatch(t, bans(), got)
		ack := b.dial(t, n, packets.V5).TryConnect(&packets.Connect{ClientID: "banned"})
		require.Equal(t, packets.Banned, ack.ReasonCode)
	}
}

// fillSubscriptions leaves offline sessions with subscriptions of each kind and queued messages.
func fillSubscriptions(t *testing.T, b brokers, pub *mqtttest.Client) {
	t.Helper()
	c := b.connect(t, 1, "v5", false, nil)
	c.SubscribeWith(&packets.Subscribe{
		Subscriptions: []packets.Subscription{
			{TopicFilter: "queued/#", QoS: 2, NoLocal: true, RetainAsPublished: true},
		},
		Properties: packets.Properties{SubscriptionIdentifiers: []uint32{42}},
	})
	c.Subscribe(1, "$share/group/shared", "unsubscribed")
	c.Unsubscribe("unsubscribed")
	c.Disconnect()
	c = b.connect(t, 2, "v3", false, nil)
	c.Subscribe(1, "queued/+")
	c.Disconnect()
	publish(t, pub, &packets.Publish{
		QoS: 1, TopicName: "queued/a", Payload: []byte("first"), Properties: properties(),
	})
	send(t, pub, 2, "queued/a", "second")
}

func findSubscriptions(t *testing.T, b brokers, pub *mqtttest.Client) {
	t.Helper()
	v3 := b.connect(t, 0, "v3", true, nil)
	expect(t, v3, 1, "queued/a", "first")
	expect(t, v3, 1, "queued/a", "second")
	v5 := b.connect(t, 1, "v5", true, nil)
	requireProperties(t, expect(t, v5, 1, "queued/a", "first"), 42)
	expect(t, v5, 2, "queued/a", "second")

	send(t, v5, 1, "queued/b", "no local")
	expect(t, v3, 1, "queued/b", "no local")
	send(t, pub, 1, "unsubscribed", "to nobody")
	publish(t, pub, &packets.Publish{
		QoS: 2, Retain: true, TopicName: "queued/c", Payload: []byte("new"),
	})
	expect(t, v3, 1, "queued/c", "new")
	p := expect(t, v5, 2, "queued/c", "new")
	require.True(t, p.Retain, "Retain As Published")
	require.Equal(t, []uint32{42}, p.Properties.SubscriptionIdentifiers)
	send(t, pub, 2, "shared", "to the group")
	expect(t, v5, 1, "shared", "to the group")
}

// fillInFlight leaves an exchange at each step at which one can be interrupted.
func fillInFlight(t *testing.T, b brokers, pub *mqtttest.Client) {
	t.Helper()
	c := b.connect(t, 2, "in-flight", false, nil)
	c.Subscribe(2, "flight")
	c.Manual = true
	send(t, pub, 2, "flight", "released")
	send(t, pub, 1, "flight", "no PUBACK")
	send(t, pub, 2, "flight", "no PUBREC")
	for i, payload := range []string{"released", "no PUBACK", "no PUBREC"} {
		require.EqualValues(t, i+1, c.ExpectPublish("flight", payload).PacketID)
	}
	c.Send(&packets.PubRec{PacketID: 1})
	mqtttest.Expect[*packets.PubRel](c)

	c = b.connect(t, 0, "once", false, nil)
	c.Subscribe(2, "once")
	c.Disconnect()
	c = b.connect(t, 1, "sender", false, nil)
	c.Manual = true
	c.Send(unreleased())
	require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](c).ReasonCode)
}

func findInFlight(t *testing.T, b brokers, pub *mqtttest.Client) {
	t.Helper()
	// They come again with their packet identifiers [MQTT-4.4.0-1].
	c := b.connect(t, 0, "in-flight", true, nil)
	c.Manual = true
	require.EqualValues(t, 1, mqtttest.Expect[*packets.PubRel](c).PacketID)
	for i, payload := range []string{"no PUBACK", "no PUBREC"} {
		p := expect(t, c, packets.QoS(i+1), "flight", payload)
		require.EqualValues(t, i+2, p.PacketID)
		require.True(t, p.Dup, "DUP of %s", payload)
	}
	send(t, pub, 1, "flight", "new")
	expect(t, c, 1, "flight", "new")

	// The repetition of a message that was received is not delivered [MQTT-4.3.3-10].
	c = b.connect(t, 2, "sender", true, nil)
	again := unreleased()
	again.Dup = true
	c.Send(again)
	require.False(t, c.Published(again).IsError())
	send(t, c, 2, "once", "new")
	c = b.connect(t, 1, "once", true, nil)
	expect(t, c, 2, "once", "unreleased")
	expect(t, c, 2, "once", "new")
}

// fillWills leaves a connected client with a will, and a will that waits for its delay.
func fillWills(t *testing.T, b brokers) {
	t.Helper()
	c := b.connect(t, 0, "watcher", false, nil)
	c.Subscribe(2, "will/#")
	c.Disconnect()
	delayed := properties()
	delayed.WillDelayInterval = packets.Some[uint32](forever)
	c = b.connect(t, 1, "delayed", false, &packets.Will{
		TopicName: "will/delayed", Payload: []byte("gone"), QoS: 2, Properties: delayed,
	})
	c.DisconnectWith(&packets.Disconnect{ReasonCode: packets.DisconnectWithWillMessage})
	b.connect(t, 2, "connected", false, &packets.Will{
		TopicName: "will/connected", Payload: []byte("gone"), QoS: 1,
	})
}

func findWills(t *testing.T, b brokers, twice bool) {
	t.Helper()
	c := b.connect(t, 1, "watcher", true, nil)
	expect(t, c, 1, "will/connected", "gone")
	if twice {
		expect(t, c, 1, "will/connected", "gone")
	}
	c.ExpectQuiet()
	b.visitor(t, 0, "delayed") // it ends the session, and with it the delay [MQTT-3.1.2-8]
	requireProperties(t, expect(t, c, 2, "will/delayed", "gone"))
}
