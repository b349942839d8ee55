package behaviourtest

import (
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func sessionCases() []Case {
	return []Case{
		{
			Name: "session/present", Clauses: []string{
				"MQTT-3.1.2-4", "MQTT-3.1.2-5", "MQTT-3.1.2-6",
				"MQTT-3.1.3-2", "MQTT-3.1.4-4", "MQTT-3.2.2-2", "MQTT-3.2.2-3", "MQTT-4.1.0-2",
			},
			run: sessionPresent,
		},
		{Name: "session/clean session in 3", Clauses: []string{
			"3.1.1:MQTT-3.1.2-4",
			"3.1.1:MQTT-3.1.2-5", "3.1.1:MQTT-3.1.2-6", "3.1.1:MQTT-3.2.2-1",
		}, run: cleanSessionV3},
		{Name: "session/queue while away", Clauses: []string{
			"MQTT-3.1.2-5", "MQTT-3.1.2-23",
			"MQTT-4.5.0-1",
		}, run: queueWhileAway},
		{
			Name: "session/expiry", Clauses: []string{
				"MQTT-4.1.0-1", "MQTT-4.1.0-2",
				"MQTT-3.1.2-23",
			},
			Timed: true, run: sessionExpiry,
		},
		{
			Name: "session/ends to the second", Clauses: []string{"MQTT-4.1.0-2", "MQTT-3.1.2-23"},
			Timed: true, run: sessionEnds,
		},
		{
			Name: "session/expiry changed by DISCONNECT", Clauses: []string{"MQTT-4.1.0-2"},
			Timed: true, run: expiryByDisconnect,
		},
		{Name: "session/expiry must not grow from 0", run: expiryFromZero},
		{Name: "session/reconnecting renews the time", Timed: true, run: expiryRenewed},
		{Name: "session/expired subscriptions are gone", Timed: true, run: expiredGone},
		{Name: "session/resend of QoS 1", Clauses: []string{
			"MQTT-4.4.0-1", "MQTT-3.3.1-1",
			"MQTT-4.3.2-3", "MQTT-4.6.0-1",
		}, run: resendQoS1},
		{Name: "session/resend of QoS 2", Clauses: []string{
			"MQTT-4.4.0-1", "MQTT-3.3.1-1",
			"MQTT-4.3.3-3", "MQTT-4.3.3-4", "MQTT-4.3.3-5", "MQTT-4.3.3-6",
		}, run: resendQoS2},
		{
			Name: "session/what was sent does not expire", Clauses: []string{"MQTT-4.3.3-7"},
			Timed: true, run: sentNeverExpires,
		},
		{
			Name:    "session/nothing is sent again on a live connection",
			Clauses: []string{"MQTT-4.4.0-1"}, Timed: true, run: noRetry,
		},
		{
			Name: "session/what was refused is not sent again", Clauses: []string{"MQTT-4.4.0-2"},
			run: refusedOnce,
		},
		{
			Name:    "session/acknowledgements of the server in order",
			Clauses: []string{"MQTT-4.6.0-4"},
			run:     pubRelOrder,
		},
		{
			Name:    "session/resend with another window",
			Clauses: []string{"MQTT-4.4.0-1", "MQTT-3.3.4-9"}, run: resendWindow,
		},
		{Name: "session/resumed in another version", run: resumeVersions},
		{
			Name: "session/taken over", Clauses: []string{
				"MQTT-3.1.4-3", "MQTT-3.14.2-1",
				"MQTT-3.14.2-2", "MQTT-3.14.4-1", "MQTT-3.14.4-2", "3.1.1:MQTT-3.1.4-2",
			},
			run: takeover,
		},
		{
			Name: "session/taken over at once", Clauses: []string{"MQTT-3.1.4-3"}, Timed: true,
			Prompt: true, run: takeoverPrompt,
		},
		{
			Name:    "session/taken over with messages under way",
			Clauses: []string{"MQTT-3.1.4-3", "MQTT-4.4.0-1"}, run: takeoverInFlight,
		},
		{
			Name:    "session/taken over while messages flow",
			Clauses: []string{"MQTT-3.1.4-3", "MQTT-4.6.0-1"}, run: takeoverFlow,
		},
		{
			Name: "session/taken over with a clean start", Clauses: []string{"MQTT-3.1.2-4"},
			run: takeoverClean,
		},
		{
			Name: "session/many connections at once", Clauses: []string{"MQTT-3.1.4-3"},
			run: takeoverRace,
		},
		{Name: "session/retained come once", run: resumeNoRetained},
		{
			Name:    "session/QoS 2 publisher across nodes",
			Clauses: []string{"MQTT-4.3.3-10", "MQTT-4.3.3-12"}, run: qos2Publisher,
		},
		{
			Name: "session/topic alias and resend", Clauses: []string{"MQTT-3.3.2-7"},
			run: aliasAndResend,
		},
	}
}

func sessionPresent(c *context) {
	cl, ack := c.with(0, persistent("c", false))
	require.False(c, ack.SessionPresent)
	cl.Subscribe(1, "t")
	cl.Disconnect()
	cl, ack = c.with(1, persistent("c", false))
	require.True(c, ack.SessionPresent)
	pub := c.v5(2, "pub")
	pub.Publish(1, "t", "m")
	cl.ExpectPublish("t", "m")
	cl.Disconnect()
	cl, ack = c.with(2, persistent("c", true)) // a clean start forgets
	require.False(c, ack.SessionPresent)
	// The node that had the session first withdraws its route in the background.
	code := pub.Publish(1, "t", "m")
	for try := 0; code == packets.Success && try < 100; try++ {
		cl.ExpectNothing(10 * time.Millisecond)
		code = pub.Publish(1, "t", "m")
	}
	c.code(packets.NoMatchingSubscribers, code)
	cl.Disconnect()
	cl, ack = c.with(0, &packets.Connect{ClientID: "c"}) // expiry 0 from here on
	require.True(c, ack.SessionPresent)
	cl.Disconnect()
	_, ack = c.with(1, persistent("c", false))
	require.False(c, ack.SessionPresent)
}

func cleanSessionV3(c *context) {
	for _, v := range []packets.Version{packets.V31, packets.V311} {
		connect := func(i int, clean bool) (*mqtttest.Client, bool) {
			cl := c.dial(i, v)
			return cl, cl.Connect(&packets.Connect{ClientID: "c", CleanStart: clean}).SessionPresent
		}
		cl, _ := connect(0, true)
		cl.Disconnect()
		cl, present := connect(0, false)
		require.False(c, present)
		cl.Subscribe(1, "t")
		cl.Disconnect()
		pub := c.v5(2, "pub")
		pub.Publish(0, "t", "not kept")
		pub.Publish(1, "t", "m")
		cl, present = connect(1, false)
		require.Equal(c, v == packets.V311, present)
		cl.ExpectPublish("t", "m")
		cl.ExpectQuiet()
		cl.Disconnect()
		cl, present = connect(2, true)
		require.False(c, present)
		cl.ExpectQuiet()
		cl.Disconnect()
		cl, present = connect(0, false)
		require.False(c, present)
		cl.Disconnect()
	}
}

func queueWhileAway(c *context) {
	sub, _ := c.with(1, persistent("sub", true))
	sub.Subscribe(2, "t/#")
	sub.Disconnect()
	pub := c.v5(0, "pub")
	const n = 500
	for i := range n {
		pub.Publish(packets.QoS(1+i%2), "t/"+strconv.Itoa(i%3), strconv.Itoa(i))
	}
	sub, ack := c.with(2, persistent("sub", false))
	require.True(c, ack.SessionPresent)
	for i := range n {
		p := sub.ExpectPublish("t/"+strconv.Itoa(i%3), strconv.Itoa(i))
		require.Equal(c, packets.QoS(1+i%2), p.QoS)
		require.False(c, p.Dup)
	}
	sub.ExpectQuiet()
}

func withExpiry(id string, clean bool, seconds uint32) *packets.Connect {
	return &packets.Connect{
		ClientID: id, CleanStart: clean,
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(seconds)},
	}
}

func sessionExpiry(c *context) {
	cl, _ := c.with(0, withExpiry("c", true, 10))
	cl.Disconnect()
	c.pass(5 * time.Second)
	cl, ack := c.with(1, withExpiry("c", false, 10))
	require.True(c, ack.SessionPresent)
	c.pass(20 * time.Second) // it does not run while connected
	cl.ExpectQuiet()
	cl.Close()
	c.pass(15 * time.Second)
	_, ack = c.with(2, withExpiry("c", false, 10))
	require.False(c, ack.SessionPresent)
}

// sessionEnds checks that a session exists until the last second of its Session Expiry Interval,
// and not longer.
func sessionEnds(c *context) {
	pub := c.v5(1, "pub")
	for i, leave := range []func(*mqtttest.Client){
		(*mqtttest.Client).Close,
		(*mqtttest.Client).Disconnect,
	} {
		for _, late := range []bool{false, true} {
			cl, _ := c.with(i, withExpiry("c", true, 10))
			cl.Subscribe(1, "t")
			leave(cl)
			cl.Close()
			after := 9900 * time.Millisecond
			want := packets.Success
			if late {
				after = 10900 * time.Millisecond
				want = packets.NoMatchingSubscribers
			}
			c.pass(after)
			c.code(want, pub.Publish(1, "t", "m"))
			cl, ack := c.with(i+1, withExpiry("c", false, 0))
			require.Equal(c, !late, ack.SessionPresent)
			if !late {
				cl.ExpectPublish("t", "m")
			}
			cl.Disconnect()
		}
	}
}

func expiryByDisconnect(c *context) {
	cl, _ := c.with(0, withExpiry("c", true, 10))
	cl.DisconnectWith(&packets.Disconnect{Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(40))}})
	c.pass(25 * time.Second)
	cl, ack := c.with(1, withExpiry("c", false, 10))
	require.True(c, ack.SessionPresent)
	cl.DisconnectWith(&packets.Disconnect{Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(0))}})
	_, ack = c.with(2, withExpiry("c", false, 10))
	require.False(c, ack.SessionPresent)
}

func expiryFromZero(c *context) {
	cl := c.v5(0, "c")
	cl.Send(&packets.Disconnect{Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(40))}})
	cl.ExpectDisconnect(packets.ProtocolError)
	_, ack := c.with(1, persistent("c", false))
	require.False(c, ack.SessionPresent)
}

func expiryRenewed(c *context) {
	for i := range 6 {
		cl, ack := c.with(i, withExpiry("c", i == 0, 10))
		require.Equal(c, i > 0, ack.SessionPresent)
		cl.Close()
		c.pass(8 * time.Second)
	}
}

func expiredGone(c *context) {
	cl, _ := c.with(0, withExpiry("c", true, 5))
	cl.Subscribe(1, "t", "$share/g/u", "v/#")
	cl.Close()
	pub := c.v5(1, "pub")
	c.code(packets.Success, pub.Publish(1, "t", "m"))
	c.pass(20 * time.Second)
	for _, topic := range []string{"t", "u", "v/w"} {
		c.code(packets.NoMatchingSubscribers, pub.Publish(1, topic, "m"))
	}
}

func resumeVersions(c *context) {
	sub, _ := c.with(1, persistent("sub", true))
	sub.Subscribe(1, "t")
	sub.Disconnect()
	pub := c.v5(0, "pub")
	for i, v := range []packets.Version{packets.V311, packets.V5, packets.V31, packets.V5} {
		payload := strconv.Itoa(i)
		pub.PublishWith(&packets.Publish{
			QoS: 1, TopicName: "t", Payload: []byte(payload),
			Properties: packets.Properties{ContentType: packets.Some("x")},
		})
		cl := c.dial(i, v)
		connect := persistent("sub", false)
		if v != packets.V5 {
			connect.Properties = packets.Properties{}
		}
		require.Equal(c, v != packets.V31, cl.Connect(connect).SessionPresent)
		require.Equal(c, v == packets.V5, cl.ExpectPublish("t", payload).Properties.ContentType.Set)
		cl.Disconnect()
	}
}

func resumeNoRetained(c *context) {
	pub := c.v5(0, "pub")
	retain(pub, "t", "m")
	sub, _ := c.with(1, persistent("sub", true))
	sub.Subscribe(1, "t")
	sub.ExpectPublish("t", "m")
	sub.ExpectQuiet()
	fresh, _ := c.with(2, persistent("sub", false)) // a takeover
	fresh.ExpectQuiet()
	fresh.Disconnect()
	fresh, _ = c.with(0, persistent("sub", false))
	fresh.ExpectQuiet()
}

func qos2Publisher(c *context) {
	sub := c.v5(2, "sub")
	sub.Subscribe(2, "t")
	pub, _ := c.with(0, persistent("pub", true))
	pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: []byte("one")})
	pub.Expect(packets.TypePubRec)
	pub.Send(&packets.Publish{QoS: 2, PacketID: 2, TopicName: "t", Payload: []byte("two")})
	pub.Expect(packets.TypePubRec)
	pub.Send(&packets.PubRel{PacketID: 1})
	pub.Expect(packets.TypePubComp)
	pub.Close()
	pub, ack := c.with(1, persistent("pub", false))
	require.True(c, ack.SessionPresent)
	pub.Send(&packets.Publish{
		QoS: 2, PacketID: 2, Dup: true, TopicName: "t",
		Payload: []byte("two"),
	})
	pub.Expect(packets.TypePubRec)
	pub.Send(&packets.Publish{QoS: 2, PacketID: 1, TopicName: "t", Payload: []byte("three")})
	pub.Expect(packets.TypePubRec)
	for _, id := range []uint16{2, 1} {
		pub.Send(&packets.PubRel{PacketID: id})
		c.code(packets.Success, mqtttest.Expect[*packets.PubComp](pub).ReasonCode)
	}
	for _, payload := range []string{"one", "two", "three"} {
		sub.ExpectPublish("t", payload)
	}
	sub.ExpectQuiet()
}
