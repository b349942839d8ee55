package behaviourtest

import (
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Malformed packets and protocol errors, byte by byte. The broker must close the connection, in
// version 5 with the right reason code and a Reason String that explains the error, and other
// clients must not notice anything. The tables do not use package packets, because the broker does.

func malformedCases() []Case {
	return []Case{
		{Name: "malformed/reserved flags", Clauses: []string{
			"MQTT-2.1.3-1", "MQTT-3.6.1-1", "MQTT-3.8.1-1", "MQTT-3.10.1-1", "MQTT-3.14.1-1",
			"MQTT-3.15.1-1", "MQTT-3.3.1-4", "MQTT-3.3.1-2",
			"MQTT-4.13.1-1", "3.1.1:MQTT-2.2.2-1", "3.1.1:MQTT-2.2.2-2", "3.1.1:MQTT-3.3.1-4",
			"3.1.1:MQTT-3.6.1-1", "3.1.1:MQTT-3.8.1-1",
			"3.1.1:MQTT-3.10.1-1", "3.1.1:MQTT-4.8.0-1",
		}, run: reservedFlags},
		{Name: "malformed/packets cut short", Clauses: []string{
			"MQTT-4.13.1-1",
			"3.1.1:MQTT-4.8.0-1",
		}, run: cutShort},
		{Name: "malformed/bytes behind the end", Clauses: []string{
			"MQTT-4.13.1-1",
			"3.1.1:MQTT-4.8.0-1",
		}, run: bytesBehind},
		{
			Name: "malformed/lengths", Clauses: []string{"MQTT-1.5.5-1", "MQTT-4.13.1-1"},
			run: malformedLengths,
		},
		{Name: "malformed/text", Clauses: []string{
			"MQTT-1.5.4-1", "MQTT-1.5.4-2", "MQTT-1.5.7-1", "MQTT-3.3.2-1", "MQTT-3.3.2-13",
			"MQTT-3.3.2-19", "MQTT-3.8.3-1", "MQTT-3.10.3-1",
			"MQTT-4.7.3-2", "3.1.1:MQTT-1.5.3-1", "3.1.1:MQTT-1.5.3-2", "3.1.1:MQTT-3.3.2-1",
			"3.1.1:MQTT-3.8.3-1", "3.1.1:MQTT-3.10.3-1",
		}, run: malformedText},
		{Name: "malformed/text in CONNECT", Clauses: []string{
			"MQTT-1.5.4-1", "MQTT-1.5.4-2", "MQTT-3.1.3-4", "MQTT-3.1.3-11", "MQTT-3.1.3-12",
			"3.1.1:MQTT-1.5.3-1", "3.1.1:MQTT-1.5.3-2",
			"3.1.1:MQTT-3.1.3-4", "3.1.1:MQTT-3.1.3-10", "3.1.1:MQTT-3.1.3-11",
		}, run: malformedConnectText},
		{Name: "malformed/CONNECT", Clauses: []string{
			"MQTT-3.1.2-3", "MQTT-3.1.2-9", "MQTT-3.1.2-11", "MQTT-3.1.2-12", "MQTT-3.1.2-13",
			"MQTT-3.1.2-16", "MQTT-3.1.2-17", "MQTT-3.1.2-18",
			"MQTT-3.1.2-19", "MQTT-3.1.3-3", "MQTT-3.1.4-1", "MQTT-4.7.0-1", "MQTT-4.13.2-1",
			"MQTT-3.2.2-7", "MQTT-3.14.0-1",
			"3.1.1:MQTT-3.1.2-3", "3.1.1:MQTT-3.1.2-9", "3.1.1:MQTT-3.1.2-11",
			"3.1.1:MQTT-3.1.2-13", "3.1.1:MQTT-3.1.2-14",
			"3.1.1:MQTT-3.1.2-15", "3.1.1:MQTT-3.1.2-18", "3.1.1:MQTT-3.1.2-19",
			"3.1.1:MQTT-3.1.2-20", "3.1.1:MQTT-3.1.2-21",
			"3.1.1:MQTT-3.1.2-22", "3.1.1:MQTT-3.1.3-3", "3.1.1:MQTT-3.1.4-1", "3.1.1:MQTT-3.2.2-6",
		}, run: malformedConnect},
		{Name: "malformed/CONNECT cut short", Clauses: []string{
			"MQTT-3.1.2-9", "MQTT-3.1.2-17", "MQTT-3.1.2-19", "MQTT-3.1.4-1", "3.1.1:MQTT-3.1.2-9",
			"3.1.1:MQTT-3.1.2-19", "3.1.1:MQTT-3.1.2-21",
			"3.1.1:MQTT-3.1.4-1",
		}, run: connectCutShort},
		{Name: "malformed/protocol name and level", Clauses: []string{
			"MQTT-3.1.2-1", "MQTT-3.1.2-2", "3.1.1:MQTT-3.1.2-1", "3.1.1:MQTT-3.1.2-2",
		}, run: protocolNames},
		{Name: "malformed/fields", Clauses: []string{
			"MQTT-2.2.1-3", "MQTT-3.3.2-1", "MQTT-3.3.2-2", "MQTT-3.3.2-8", "MQTT-3.3.2-14",
			"MQTT-3.3.4-6", "MQTT-3.8.3-2", "MQTT-3.8.3-4",
			"MQTT-3.8.3-5", "MQTT-3.10.3-2", "MQTT-4.7.0-1", "MQTT-4.7.3-1", "MQTT-4.13.1-1",
			"MQTT-4.13.2-1", "3.1.1:MQTT-2.3.1-1", "3.1.1:MQTT-3.3.2-1",
			"3.1.1:MQTT-3.3.2-2", "3.1.1:MQTT-3.8.3-3", "3.1.1:MQTT-3.8.3-4", "3.1.1:MQTT-3.10.3-2",
			"3.1.1:MQTT-4.7.0-1", "3.1.1:MQTT-4.7.3-1",
			"3.1.1:MQTT-4.7.3-2", "3.1.1:MQTT-4.8.0-1",
		}, run: malformedFields},
		{
			Name: "malformed/reason codes of other packets", Clauses: []string{"MQTT-4.13.1-1"},
			run: foreignReasonCodes,
		},
		{
			Name: "malformed/properties of other packets", Clauses: []string{"MQTT-4.13.1-1"},
			run: foreignProperties,
		},
		{
			Name: "malformed/properties twice", Clauses: []string{"MQTT-4.13.1-1"},
			run: propertiesTwice,
		},
		{
			Name: "malformed/values of properties", Clauses: []string{"MQTT-4.13.1-1"},
			run: propertyValues,
		},
		{
			Name:    "malformed/packets only servers send",
			Clauses: []string{"MQTT-4.13.1-1", "3.1.1:MQTT-4.8.0-1"}, run: serverPackets,
		},
		{Name: "malformed/before CONNECT", Clauses: []string{
			"MQTT-3.1.0-1", "MQTT-3.14.0-1",
			"3.1.1:MQTT-3.1.0-1", "3.1.1:MQTT-3.2.0-1",
		}, run: beforeConnect},
	}
}

func reservedFlags(c *context) {
	h := newHostile(c)
	bodies := map[packets.Type][]any{
		packets.TypePubAck: {u16(1)}, packets.TypePubRec: {u16(1)}, packets.TypePubRel: {u16(1)},
		packets.TypePubComp:     {u16(1)},
		packets.TypeSubscribe:   {u16(1), props(""), text("a"), 0},
		packets.TypeUnsubscribe: {u16(1), props(""), text("a")},
		packets.TypePingReq:     {}, packets.TypeDisconnect: {},
	}
	for _, v := range versions {
		for t, body := range bodies {
			want := byte(0)
			dup := false
			switch t {
			case packets.TypePubRel, packets.TypeSubscribe, packets.TypeUnsubscribe:
				want = 2
				dup = v == packets.V31 // which has a DUP flag there
			}
			for flags := range byte(16) {
				if flags == want || dup && flags == want|8 {
					continue
				}
				h.refused(v, "flags", rawPacket(v, byte(t)<<4|flags, body...),
					packets.MalformedPacket, t.String()+": Flags: ")
			}
		}
		for _, flags := range []byte{6, 7, 14, 15} {
			h.refused(v, "QoS 3", rawPacket(v, 0x30|flags, text("a"), u16(1), props("")),
				packets.MalformedPacket, "PUBLISH: QoS: ")
		}
		for _, flags := range []byte{8, 9} {
			h.refused(v, "DUP", rawPacket(v, 0x30|flags, text("a"), props("")),
				packets.ProtocolError, "PUBLISH: DUP: ")
		}
		for flags := range byte(16) {
			cl := h.connect(2, v, "hostile")
			cl.SendRaw([]byte{flags, 0}) // there is no packet type 0
			if v == packets.V5 {
				c.code(packets.MalformedPacket, mqtttest.Expect[*packets.Disconnect](cl).ReasonCode)
			}
			cl.ExpectClosed()
			cl.Close()
		}
	}
	for flags := byte(1); flags < 16; flags++ {
		h.refused(packets.V5, "AUTH", rawPacket(packets.V5, 0xF0|flags, 0x19,
			props("\x15\x00\x01m")), packets.MalformedPacket, "AUTH: Flags: ")
		cl := h.dial(2, packets.V311)
		cl.SendRaw(rawPacket(packets.V311, 0x10|flags, append(head(packets.V311, 2), text("c"))...))
		cl.ExpectClosed()
		cl.Close()
	}
	h.finish()
}

// badTexts has invalid UTF-8 Encoded Strings.
var badTexts = map[string]string{
	"a continuation alone": "\x80", "a lone start": "a\xc3", "cut in the middle": "a\xe2\x82",
	"cut before ASCII": "\xe2\x82a", "overlong slash": "\xc0\xaf",
	"overlong NUL": "\xc0\x80", "overlong in three": "\xe0\x80\xaf",
	"overlong in four": "\xf0\x80\x80\xaf", "first surrogate": "\xed\xa0\x80",
	"last surrogate": "\xed\xbf\xbf", "a surrogate pair": "\xed\xa0\x81\xed\xb0\x80",
	"beyond U+10FFFF": "\xf4\x90\x80\x80", "five bytes": "\xf8\x88\x80\x80\x80",
	"FE": "\xfe", "FF": "aaaaaaaa\xff", "NUL": "\x00", "NUL inside": "a\x00b",
	"NUL behind a wide character": "é\x00", "NUL at the end of many": "aaaaaaaaaaaaaaaa\x00",
}

func malformedText(c *context) {
	h := newHostile(c)
	m := packets.MalformedPacket
	for what, bad := range badTexts {
		for _, v := range versions {
			h.refused(v, what, rawPacket(v, 0x30, text(bad), props("")), m, "PUBLISH: Topic Name: ")
			h.refused(v, what, rawPacket(v, 0x82, u16(1), props(""), text(bad), 0), m,
				"SUBSCRIBE: Topic Filter: ")
			h.refused(v, what, rawPacket(v, 0xA2, u16(1), props(""), text(bad)), m,
				"UNSUBSCRIBE: Topic Filter: ")
		}
		v := packets.V5
		property := func(id byte, s string) props { return props(rawBody(v, id, text(s))) }
		pair := func(k, s string) props { return props(rawBody(v, 0x26, text(k), text(s))) }
		h.refused(v, what, rawPacket(v, 0x30, text("a"), property(0x08, bad)), m,
			"PUBLISH: Response Topic: ")
		h.refused(v, what, rawPacket(v, 0x30, text("a"), property(0x03, bad)), m,
			"PUBLISH: Content Type: ")
		h.refused(v, what, rawPacket(v, 0x30, text("a"), pair(bad, "v")), m,
			"PUBLISH: User Property: ")
		h.refused(v, what, rawPacket(v, 0x30, text("a"), pair("k", bad)), m,
			"PUBLISH: User Property: ")
		h.refused(v, what, rawPacket(v, 0x40, u16(1), 0, property(0x1f, bad)), m,
			"PUBACK: Reason String: ")
		h.refused(v, what, rawPacket(v, 0xE0, 0, property(0x1f, bad)), m,
			"DISCONNECT: Reason String: ")
	}
	h.finish()
}

func malformedFields(c *context) {
	h := newHostile(c)
	m, p := packets.MalformedPacket, packets.ProtocolError
	for _, v := range versions {
		const id0 = ": Packet Identifier: "
		h.refused(v, "identifier 0", rawPacket(v, 0x32, text("a"), u16(0), props("")), p,
			"PUBLISH"+id0)
		h.refused(v, "identifier 0", rawPacket(v, 0x34, text("a"), u16(0), props("")), p,
			"PUBLISH"+id0)
		h.refused(v, "identifier 0", rawPacket(v, 0x82, u16(0), props(""), text("a"), 0), p,
			"SUBSCRIBE"+id0)
		h.refused(v, "identifier 0", rawPacket(v, 0xA2, u16(0), props(""), text("a")), p,
			"UNSUBSCRIBE"+id0)
		for _, first := range []byte{0x40, 0x50, 0x62, 0x70} {
			h.refused(v, "identifier 0", rawPacket(v, first, u16(0)), p,
				packets.Type(first>>4).String()+id0)
		}
		for _, topic := range []text{"#", "+", "a/#", "+/a", "a+", "aaaaaaaaaaaaaaaa#", "é+"} {
			h.refused(v, "a wildcard", rawPacket(v, 0x30, topic, props("")),
				packets.TopicNameInvalid, "PUBLISH: Topic Name: ")
		}
		h.refused(v, "an empty topic", rawPacket(v, 0x30, text(""), props("")), p,
			"PUBLISH: Topic Name: ")
		h.refused(v, "an empty topic", rawPacket(v, 0x32, text(""), u16(1), props("")), p,
			"PUBLISH: Topic Name: ")
		h.refused(v, "no filter", rawPacket(v, 0x82, u16(1), props("")), p,
			"SUBSCRIBE: Topic Filter: ")
		h.refused(v, "no filter", rawPacket(v, 0xA2, u16(1), props("")), p,
			"UNSUBSCRIBE: Topic Filter: ")
		h.refused(v, "an empty filter", rawPacket(v, 0x82, u16(1), props(""), text(""), 0), p,
			"SUBSCRIBE: Topic Filter: ")
		h.refused(v, "an empty filter behind another",
			rawPacket(v, 0x82, u16(1), props(""), text("a"), 0, text(""), 0), p,
			"SUBSCRIBE: Topic Filter: ")
		h.refused(v, "an empty filter", rawPacket(v, 0xA2, u16(1), props(""), text("")), p,
			"UNSUBSCRIBE: Topic Filter: ")
		h.refused(v, "no options", rawPacket(v, 0x82, u16(1), props(""), text("a")), m,
			"SUBSCRIBE: Subscription Options: ")
		for options := range 256 {
			raw := rawPacket(v, 0x82, u16(1), props(""), text("b"), 0, text("a"), options)
			switch {
			case v != packets.V5 && options <= 2, v == packets.V5 && options < 0x30 &&
				options&3 != 3:
				continue // which are right
			case v != packets.V5 || options >= 0x40:
				h.refused(v, "options", raw, m, "SUBSCRIBE: Subscription Options: ")
			case options&3 == 3:
				h.refused(v, "options", raw, p, "SUBSCRIBE: Maximum QoS: ")
			default:
				h.refused(v, "options", raw, p, "SUBSCRIBE: Retain Handling: ")
			}
		}
	}
	v := packets.V5
	h.refused(v, "No Local and shared", rawPacket(v, 0x82, u16(1), props(""), text("$share/g/t"),
		4), p, "SUBSCRIBE: No Local: ")
	h.refused(v, "alias 0", rawPacket(v, 0x30, text("a"), props("\x23\x00\x00")),
		packets.TopicAliasInvalid, "PUBLISH: Topic Alias: ")
	h.refused(v, "alias too great", rawPacket(v, 0x30, text("a"), props("\x23\xff\xff")),
		packets.TopicAliasInvalid, "PUBLISH: Topic Alias: ")
	h.refused(v, "alias of nothing", rawPacket(v, 0x30, text(""), props("\x23\x00\x01")), p,
		"PUBLISH: Topic Alias: ")
	h.refused(v, "Subscription Identifier", rawPacket(v, 0x30, text("a"), props("\x0b\x01")), p,
		"PUBLISH: Subscription Identifier: ")
	for _, wildcard := range []text{"#", "+", "a/+/b"} {
		h.refused(v, "a wildcard", rawPacket(v, 0x30, text("a"), props(rawBody(v, 0x08, wildcard))),
			p, "PUBLISH: Response Topic: ")
	}
	h.refused(v, "an empty Response Topic", rawPacket(v, 0x30, text("a"), props("\x08\x00\x00")), p,
		"PUBLISH: Response Topic: ")
	h.refused(v, "a session that is to grow", rawPacket(v, 0xE0, 0, props("\x11\x00\x00\x00\x01")),
		p, "DISCONNECT: Session Expiry Interval: ")
	h.refused(v, "AUTH", rawPacket(v, 0xF0, 0x19, props("\x15\x00\x01m")), p, "AUTH: ")
	for _, old := range versions[:2] {
		h.refused(old, "AUTH", rawPacket(old, 0xF0, 0x19, "\x04\x15\x00\x01m"), p, "")
		h.refused(old, "AUTH", []byte{0xF0, 0}, p, "")
	}
	h.finish()
}

// clientCodes has the reason codes that clients may send, by packet (section 2.4 and the sections
// of the packets).
var clientCodes = map[byte][]int{
	0x40: {0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99},
	0x50: {0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99},
	0x62: {0x00, 0x92},
	0x70: {0x00, 0x92},
	0xE0: {
		0x00, 0x04, 0x80, 0x81, 0x82, 0x83, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98, 0x99, 0x8c,
		// Codes that only servers may send are accepted as well, because the client disconnects in
		// any case.
		0x87, 0x89, 0x8b, 0x8d, 0x8e, 0x8f, 0x9a, 0x9b, 0x9c, 0x9d, 0x9e, 0x9f, 0xa0, 0xa1, 0xa2,
	},
}

func foreignReasonCodes(c *context) {
	h := newHostile(c)
	for first, known := range clientCodes {
		alive := c.v5(0, "alive")
		for code := range 256 {
			raw := rawPacket(packets.V5, first, u16(1), code)
			if first == 0xE0 {
				raw = rawPacket(packets.V5, first, code)
			}
			if !slices.Contains(known, code) {
				h.refused(packets.V5, "reason code", raw, packets.ProtocolError,
					packets.Type(first>>4).String()+": Reason Code: ")
			} else if first != 0xE0 {
				alive.SendRaw(raw)
			}
		}
		alive.Manual = true
		alive.Send(&packets.PingReq{})
		for p := alive.Next(); p.Type() != packets.TypePingResp; p = alive.Next() {
			// These are the responses to PUBREC and PUBREL.
			require.Contains(c, []packets.Type{packets.TypePubRel, packets.TypePubComp}, p.Type())
		}
		alive.Disconnect()
	}
	h.finish()
}

func serverPackets(c *context) {
	h := newHostile(c)
	for _, v := range versions {
		for first, raw := range map[byte][]byte{
			0x20: rawPacket(v, 0x20, 0, 0, props("")),
			0x90: rawPacket(v, 0x90, u16(1), props(""), 0),
			0xB0: rawPacket(v, 0xB0, u16(1), props("")), 0xD0: {0xD0, 0},
		} {
			h.refused(v, "of servers", raw, packets.ProtocolError,
				packets.Type(first>>4).String()+": ")
		}
	}
	h.finish()
}

// beforeConnect sends packets before the CONNECT. The broker closes the connection without a
// response.
func beforeConnect(c *context) {
	h := newHostile(c)
	for _, v := range versions {
		for _, raw := range [][]byte{
			rawPacket(v, 0x20, 0, 0, props("")), rawPacket(v, 0x30, text("bystander"), props("")),
			rawPacket(v, 0x40, u16(1)), rawPacket(v, 0x50, u16(1)),
			rawPacket(v, 0x62, u16(1)), rawPacket(v, 0x70, u16(1)),
			rawPacket(v, 0x82, u16(1), props(""), text("a"), 0),
			rawPacket(v, 0xA2, u16(1), props(""), text("a")),
			{0xC0, 0},
			{0xD0, 0},
			{0xE0, 0},
			{0xF0, 0},
			{0x00, 0},
			{0x0f, 0},
			[]byte("GET / HTTP/1.1\r\n\r\n"),
			{0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03},
		} {
			cl := c.dial(2, v)
			cl.SendRaw(raw)
			cl.ExpectClosed()
			cl.Close()
			h.undisturbed()
		}
	}
	h.finish()
}
