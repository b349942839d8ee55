package behaviourtest

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func malformedConnectText(c *context) {
	h := newHostile(c)
	m := packets.MalformedPacket
	for what, bad := range badTexts {
		for _, v := range versions {
			h.refusedConnect(v, what, rawConnect(v, 0x02, "", text(bad)), m,
				"CONNECT: Client Identifier: ")
			h.refusedConnect(v, what, rawConnect(v, 0x06, "", text("c"), props(""), text(bad),
				text("")), m, "CONNECT: Will Topic: ")
			h.refusedConnect(v, what, rawConnect(v, 0x82, "", text("c"), text(bad)), m,
				"CONNECT: User Name: ")
		}
		v := packets.V5
		h.refusedConnect(v, what, rawConnect(v, 0x02, props(rawBody(v, 0x15, text(bad))),
			text("c")), m, "CONNECT: Authentication Method: ")
		h.refusedConnect(v, what, rawConnect(v, 0x02, props(rawBody(v, 0x26, text("k"), text(bad))),
			text("c")), m, "CONNECT: User Property: ")
		h.refusedConnect(v, what, rawConnect(v, 0x06, "", text("c"),
			props(rawBody(v, 0x03, text(bad))), text("w"), text("")), m, "CONNECT: Content Type: ")
	}
	h.finish()
}

func malformedConnect(c *context) {
	h := newHostile(c)
	m := packets.MalformedPacket
	id := text("c")
	for _, v := range versions {
		if v > packets.V31 { // which does not say what the flag must be
			h.refusedConnect(v, "the reserved flag", rawConnect(v, 0x03, "", id), m,
				"CONNECT: Connect Flags: ")
		}
		for qos := byte(1); qos < 4; qos++ {
			h.refusedConnect(v, "Will QoS without a will", rawConnect(v, 0x02|qos<<3, "", id), m,
				"CONNECT: Will QoS: ")
		}
		h.refusedConnect(v, "Will Retain without a will", rawConnect(v, 0x22, "", id), m,
			"CONNECT: Will Retain: ")
		h.refusedConnect(v, "Will QoS 3", rawConnect(v, 0x1e, "", id, props(""), text("w"),
			text("")), m, "CONNECT: Will QoS: ")
		for _, wildcard := range []text{"#", "+", "a/#", "a/+/b", "a#"} {
			h.refusedConnect(v, "a wildcard", rawConnect(v, 0x06, "", id, props(""), wildcard,
				text("")), packets.TopicNameInvalid, "CONNECT: Will Topic: ")
		}
		h.refusedConnect(v, "an empty Will Topic",
			rawConnect(v, 0x06, "", id, props(""), text(""), text("")), packets.ProtocolError,
			"CONNECT: Will Topic: ")
		h.refusedConnect(v, "a will, a User Name and a Password that are not announced",
			rawConnect(v, 0x02, "", id, text("w"), text("")), m, "CONNECT: Remaining Length: ")
		h.refusedConnect(v, "a User Name that is not announced",
			rawConnect(v, 0x02, "", id, text("user")), m, "CONNECT: Remaining Length: ")
		h.refusedConnect(v, "a Password that is not announced",
			rawConnect(v, 0x82, "", id, text("user"), text("password")), m,
			"CONNECT: Remaining Length: ")
		h.refusedConnect(v, "no Client Identifier", rawConnect(v, 0x02, ""), m,
			"CONNECT: Client Identifier: ")
		if v != packets.V5 {
			h.refusedConnect(v, "a Password without User Name",
				rawConnect(v, 0x42, "", id, text("password")), m, "")
		}
		if v != packets.V31 { // which lets the last fields be left out
			h.refusedConnect(v, "no User Name", rawConnect(v, 0x82, "", id), m,
				"CONNECT: User Name: ")
			h.refusedConnect(v, "no Password", rawConnect(v, 0xc2, "", id, text("user")), m,
				"CONNECT: Password: ")
		}
	}
	// Version 5 allows a Password without a User Name.
	cl := c.dial(0, packets.V5)
	cl.SendRaw(rawConnect(packets.V5, 0x42, "", id, text("password")))
	c.code(packets.Success, mqtttest.Expect[*packets.ConnAck](cl).ReasonCode)
	h.finish()
}

func connectCutShort(c *context) {
	h := newHostile(c)
	for _, v := range versions {
		pieces := append(head(v, 0xce|0x20), props("\x21\x00\x05\x26\x00\x01k\x00\x01v"),
			text("client"), props("\x01\x01"), text("will"), text("gone"), text("user"),
			text("password"))
		body := rawBody(v, pieces...)
		withoutUser := len(rawBody(v, pieces[:len(pieces)-2]...))
		withoutPassword := len(rawBody(v, pieces[:len(pieces)-1]...))
		known := len(rawBody(v, pieces[:2]...)) // the version is known from here on
		for n := range len(body) {
			if v == packets.V31 && (n == withoutUser || n == withoutPassword) {
				continue // which that version asks servers to accept
			}
			code := packets.MalformedPacket
			if n < known {
				code = 0
			}
			h.refusedConnect(v, fmt.Sprintf("%d of %d bytes", n, len(body)),
				append(append([]byte{0x10}, varint(n)...), body[:n]...), code, "CONNECT: ")
		}
	}
	h.finish()
}

func protocolNames(c *context) {
	h := newHostile(c)
	expect := func(name text, level byte) {
		c.Helper()
		cl := c.dial(0, packets.V311)
		cl.SendRaw(rawPacket(packets.V311, 0x10, name, level, 2, u16(0), text("c")))
		// The response has the oldest format, because the version of the client is unknown.
		cl.ExpectBytes(0x20, 2, 0, 1)
		cl.ExpectClosed()
		cl.Close()
		h.undisturbed()
	}
	for _, name := range []text{
		"", "M", "mqtt", "Mqtt", "MQT", "MQTTT", "MQTT ", "MQIsdq",
		"MQISDP", "HTTP", "\ufeffMQTT",
	} {
		for _, level := range []byte{3, 4, 5} {
			expect(name, level)
		}
	}
	for _, level := range []byte{0, 1, 2, 3, 6, 7, 0x83, 0x85, 0x86, 0xff} {
		expect("MQTT", level)
	}
	for _, level := range []byte{0, 1, 2, 4, 0x82, 0x84} {
		expect("MQIsdp", level)
	}
	// The Protocol Name is the old one, but the version determines the format of the response.
	cl := c.dial(0, packets.V5)
	cl.SendRaw(rawPacket(packets.V5, 0x10, text("MQIsdp"), 5, 2, u16(0), props(""), text("c")))
	ack := cl.Next().(*packets.ConnAck)
	h.explained("MQIsdp 5", nil, packets.UnsupportedProtocolVersion, "CONNECT: Protocol Version: ",
		ack.ReasonCode, &ack.Properties)
	cl.ExpectClosed()
	h.finish()
}
