package behaviourtest

import (
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/packets"
)

// cutShort sends each packet with each length that is too short.
func cutShort(c *context) {
	h := newHostile(c)
	for _, p := range []struct {
		first byte
		body  []any
		whole map[packets.Version][]int // the lengths, other than all, that make a packet
	}{
		{
			0x32,
			[]any{text("topic"), u16(7), props("\x01\x01\x26\x00\x01k\x00\x01v"), "pay"},
			map[packets.Version][]int{
				packets.V5: {19, 20, 21}, packets.V311: {9, 10, 11}, packets.V31: {9, 10, 11},
			},
		},
		{0x40, []any{u16(7)}, nil},
		{0x62, []any{u16(7)}, nil},
		{0x82, []any{u16(7), props("\x0b\x05"), text("filter"), 1}, nil},
		{0xA2, []any{u16(7), props("\x26\x00\x01k\x00\x01v"), text("filter")}, nil},
	} {
		for _, v := range versions {
			body := rawBody(v, p.body...)
			for n := range len(body) {
				if slices.Contains(p.whole[v], n) {
					continue
				}
				what := fmt.Sprintf("%d of %d bytes", n, len(body))
				raw := append(append([]byte{p.first}, varint(n)...), body[:n]...)
				t := packets.Type(p.first >> 4)
				code := packets.MalformedPacket
				if t == packets.TypeSubscribe || t == packets.TypeUnsubscribe {
					if n == len(rawBody(v, p.body[:2]...)) {
						code = packets.ProtocolError // nothing is cut, but the list is empty
					}
				}
				h.refused(v, what, raw, code, t.String()+": ")
			}
		}
	}
	for _, p := range []struct {
		first byte
		body  []any
		whole []int
	}{
		{0x40, []any{u16(7), 0x10, props("\x1f\x00\x01r")}, []int{2, 3}},
		{0x50, []any{u16(7), 0x80, props("\x26\x00\x01k\x00\x01v")}, []int{2, 3}},
		{0x62, []any{u16(7), 0x92, props("\x1f\x00\x01r")}, []int{2, 3}},
		{0x70, []any{u16(7), 0x92, props("\x1f\x00\x01r")}, []int{2, 3}},
		{0xE0, []any{0x04, props("\x11\x00\x00\x00\x00\x1f\x00\x01r")}, []int{0, 1}},
	} {
		body := rawBody(packets.V5, p.body...)
		for n := range len(body) {
			if slices.Contains(p.whole, n) {
				continue
			}
			raw := append([]byte{p.first, byte(n)}, body[:n]...)
			h.refused(packets.V5, "cut short", raw, packets.MalformedPacket,
				packets.Type(p.first>>4).String()+": ")
		}
	}
	h.finish()
}

func bytesBehind(c *context) {
	h := newHostile(c)
	for _, v := range versions {
		says := ": Remaining Length: "
		h.refused(v, "PINGREQ", rawPacket(v, 0xC0, 0), packets.MalformedPacket, "PINGREQ"+says)
		if v == packets.V5 {
			for _, first := range []byte{0x40, 0x50, 0x62, 0x70} {
				h.refused(v, "acknowledgement", rawPacket(v, first, u16(1), 0, props(""), 0),
					packets.MalformedPacket, packets.Type(first>>4).String()+says)
			}
			h.refused(v, "DISCONNECT", rawPacket(v, 0xE0, 0, props(""), 0), packets.MalformedPacket,
				"DISCONNECT"+says)
			continue
		}
		for _, first := range []byte{0x40, 0x50, 0x62, 0x70} {
			h.refused(v, "acknowledgement", rawPacket(v, first, u16(1), 0), packets.MalformedPacket,
				"")
		}
		h.refused(v, "DISCONNECT", rawPacket(v, 0xE0, 0), packets.MalformedPacket, "")
	}
	h.finish()
}

func malformedLengths(c *context) {
	h := newHostile(c)
	for _, v := range versions {
		for _, length := range []string{
			"\x80\x00", "\x80\x80\x00", "\x80\x80\x80\x00",
			"\x80\x80\x80\x80\x00", "\xff\xff\xff\xff\x7f", "\xff\xff\xff\xff\xff",
		} {
			for _, first := range []byte{0xC0, 0x30, 0x40, 0xE0} {
				says := packets.Type(first>>4).String() + ": Remaining Length: "
				h.refused(v, "length", append([]byte{first}, length...), packets.MalformedPacket,
					says)
			}
			h.refusedConnect(v, "length", append([]byte{0x10}, length...), 0, "")
		}
	}
	for _, length := range []string{"\x80\x00", "\x80\x80\x80\x80\x00", "\xff\xff\xff\xff\x7f"} {
		v := packets.V5
		h.refused(v, "property length", rawPacket(v, 0x30, text("a"), length),
			packets.MalformedPacket, "PUBLISH: Property Length: ")
		h.refused(v, "property length", rawPacket(v, 0x82, u16(1), length, text("a"), 0),
			packets.MalformedPacket, "SUBSCRIBE: Property Length: ")
		h.refused(v, "identifier", rawPacket(v, 0x82, u16(1), props("\x0b"+length), text("a"), 0),
			packets.MalformedPacket, "SUBSCRIBE: Subscription Identifier: ")
	}
	for _, beyond := range []int{1, 2, 100, 200} { // than there are bytes
		h.refused(packets.V5, "property length", rawPacket(packets.V5, 0x30, text("a"),
			string(varint(beyond))), packets.MalformedPacket, "PUBLISH: Property Length: ")
		h.refused(packets.V5, "text length", rawPacket(packets.V5, 0x30, u16(beyond), ""),
			packets.MalformedPacket, "PUBLISH: Topic Name: ")
	}
	h.finish()
}
