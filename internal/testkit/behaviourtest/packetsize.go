package behaviourtest

import (
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func packetSizeCases() []Case {
	return []Case{
		{
			Name: "packet size/CONNACK", Clauses: []string{"MQTT-3.1.2-24"}, Options: throughDoor,
			run: sizeOfConnAck,
		},
		{
			Name: "packet size/CONNACK to a malformed CONNECT", Clauses: []string{"MQTT-3.1.2-24"},
			run: sizeOfMalformed,
		},
		{
			Name: "packet size/SUBACK and UNSUBACK", Clauses: []string{"MQTT-3.1.2-24"},
			run: sizeOfSubAck,
		},
		{Name: "packet size/DISCONNECT", Clauses: []string{"MQTT-3.1.2-24"}, run: sizeOfDisconnect},
	}
}

// small returns a client with a Maximum Packet Size, which fails the test if it gets a larger
// packet.
func small(c *context, i int, size uint32) (*mqtttest.Client, *packets.Connect) {
	cl := c.dial(i, packets.V5)
	cl.MaxPacket = int(size)
	return cl, &packets.Connect{
		ClientID: "small", CleanStart: true,
		Properties: packets.Properties{MaximumPacketSize: packets.Some(size)},
	}
}

// sizeOfConnAck checks that a client is refused if the CONNACK would exceed its Maximum Packet
// Size. If the refusal does not fit either, the client gets nothing.
func sizeOfConnAck(c *context) {
	cl, p := small(c, 0, 10)
	c.code(packets.PacketTooLarge, cl.TryConnect(p).ReasonCode)
	cl.ExpectClosed()
	cl, p = small(c, 1, 4)
	cl.Send(p)
	cl.ExpectClosed()
	cl, p = small(c, 2, 5)
	p.UserName = packets.Some("bob")
	ack := cl.TryConnect(p)
	c.code(packets.BadUserNameOrPassword, ack.ReasonCode)
	require.False(c, ack.Properties.ReasonString.Set)
	cl.ExpectClosed()
}

// sizeOfMalformed checks that the Maximum Packet Size applies as soon as the broker has read it,
// even if the rest of the CONNECT is malformed.
func sizeOfMalformed(c *context) {
	for i, size := range []byte{5, 4} {
		cl := c.dial(i, packets.V5)
		cl.MaxPacket = int(size)
		cl.SendRaw(rawConnect(packets.V5, 6, props([]byte{0x27, 0, 0, 0, size}), text("c"),
			props(""), text("#"), text("")))
		if size == 5 {
			require.True(c, mqtttest.Expect[*packets.ConnAck](cl).ReasonCode.IsError())
		}
		cl.ExpectClosed()
	}
	cl := c.dial(2, packets.V5)
	cl.MaxPacket = 5
	cl.SendRaw(rawConnect(packets.V5, 3, props([]byte{0x27, 0, 0, 0, 5}), text("c")))
	require.True(c, mqtttest.Expect[*packets.ConnAck](cl).ReasonCode.IsError())
	cl.ExpectClosed()
}

// sizeOfSubAck checks that a client is disconnected with a reason if its SUBACK does not fit.
func sizeOfSubAck(c *context) {
	for i, unsubscribe := range []bool{false, true} {
		cl, p := small(c, i, 30)
		cl.Connect(p)
		var sub packets.Subscribe
		var unsub packets.Unsubscribe
		for n := range 40 {
			filter := fmt.Sprint(n)
			sub.Subscriptions = append(sub.Subscriptions, packets.Subscription{TopicFilter: filter})
			unsub.TopicFilters = append(unsub.TopicFilters, filter)
		}
		sub.PacketID = 1
		unsub.PacketID = 2
		if unsubscribe {
			cl.Send(&unsub)
		} else {
			cl.Send(&sub)
		}
		cl.ExpectDisconnect(packets.PacketTooLarge)
	}
}

// sizeOfDisconnect checks that a DISCONNECT has no Reason String if that would not fit.
func sizeOfDisconnect(c *context) {
	cl, p := small(c, 0, 30)
	cl.Connect(p)
	cl.SendRaw([]byte{0xc1, 0})
	require.False(c, cl.ExpectDisconnect(packets.MalformedPacket).Properties.ReasonString.Set)
}
