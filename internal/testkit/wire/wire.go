// Package wire is a minimal MQTT 3.1.1 / 5.0 codec for a load generator. It
// encodes by appending to byte slices and decodes by slicing them: neither
// direction allocates. It handles what a client must send and receive, and what
// the relay needs to answer; it is not a validating codec.
package wire

import (
	"encoding/binary"
	"errors"
)

// Protocol levels as they appear in CONNECT.
const (
	V4 = 4 // MQTT 3.1.1
	V5 = 5 // MQTT 5.0
)

// Control packet types, already shifted into the high nibble of the first byte.
const (
	CONNECT     = 0x10
	CONNACK     = 0x20
	PUBLISH     = 0x30
	PUBACK      = 0x40
	PUBREC      = 0x50
	PUBREL      = 0x60
	PUBCOMP     = 0x70
	SUBSCRIBE   = 0x80
	SUBACK      = 0x90
	UNSUBSCRIBE = 0xA0
	UNSUBACK    = 0xB0
	PINGREQ     = 0xC0
	PINGRESP    = 0xD0
	DISCONNECT  = 0xE0
	AUTH        = 0xF0

	TypeMask = 0xF0
)

// ErrMalformed reports bytes that cannot be an MQTT packet.
var ErrMalformed = errors.New("malformed MQTT packet")

// MaxRemaining is the largest remaining length that MQTT can express.
const MaxRemaining = 268_435_455

// AppendVarint appends n as an MQTT variable byte integer.
func AppendVarint(b []byte, n int) []byte {
	for n >= 0x80 {
		b = append(b, byte(n)|0x80)
		n >>= 7
	}
	return append(b, byte(n))
}

// Varint decodes a variable byte integer. n is the number of bytes used; it is
// 0 when b is too short and -1 when the encoding is invalid.
func Varint(b []byte) (v, n int) {
	for i := range 4 {
		if i == len(b) {
			return 0, 0
		}
		v |= int(b[i]&0x7F) << (7 * i)
		if b[i] < 0x80 {
			return v, i + 1
		}
	}
	return 0, -1
}

func appendString(b []byte, s string) []byte {
	b = append(b, byte(len(s)>>8), byte(len(s)))
	return append(b, s...)
}

// Connect holds what the generator puts into a CONNECT packet.
type Connect struct {
	Version       byte
	ClientID      string
	Username      string
	Password      string
	KeepAlive     uint16
	KeepSession   bool   // clean session / clean start = 0
	SessionExpiry uint32 // v5 only, seconds
	ReceiveMax    uint16 // v5 only, 0 = absent
	WillTopic     string // of a will of QoS 0 that says "offline"; "" = no will
}

const willPayload = "offline"

// AppendConnect appends a CONNECT packet.
func AppendConnect(b []byte, c *Connect) []byte {
	n := 10 + 2 + len(c.ClientID)
	var flags byte
	if !c.KeepSession {
		flags |= 0x02
	}
	if c.Username != "" {
		flags |= 0x80
		n += 2 + len(c.Username)
	}
	if c.Password != "" {
		flags |= 0x40
		n += 2 + len(c.Password)
	}
	if c.WillTopic != "" {
		flags |= 0x04
		n += 2 + len(c.WillTopic) + 2 + len(willPayload)
		if c.Version == V5 {
			n++ // the length of its properties
		}
	}
	props := 0
	if c.Version == V5 {
		if c.SessionExpiry > 0 {
			props += 5
		}
		if c.ReceiveMax > 0 {
			props += 3
		}
		n += 1 + props
	}
	b = append(b, CONNECT)
	b = AppendVarint(b, n)
	b = appendString(b, "MQTT")
	b = append(b, c.Version, flags, byte(c.KeepAlive>>8), byte(c.KeepAlive))
	if c.Version == V5 {
		b = append(b, byte(props))
		if c.SessionExpiry > 0 {
			b = append(b, 0x11)
			b = binary.BigEndian.AppendUint32(b, c.SessionExpiry)
		}
		if c.ReceiveMax > 0 {
			b = append(b, 0x21, byte(c.ReceiveMax>>8), byte(c.ReceiveMax))
		}
	}
	b = appendString(b, c.ClientID)
	if c.WillTopic != "" {
		if c.Version == V5 {
			b = append(b, 0)
		}
		b = appendString(appendString(b, c.WillTopic), willPayload)
	}
	if c.Username != "" {
		b = appendString(b, c.Username)
	}
	if c.Password != "" {
		b = appendString(b, c.Password)
	}
	return b
}

// AppendPublish appends a PUBLISH packet. pid is ignored for QoS 0.
func AppendPublish(
	b []byte,
	version byte,
	topic string,
	qos byte,
	retain bool,
	pid uint16,
	payload []byte,
) []byte {
	n := 2 + len(topic) + len(payload)
	if qos > 0 {
		n += 2
	}
	if version == V5 {
		n++
	}
	h := byte(PUBLISH) | qos<<1
	if retain {
		h |= 1
	}
	b = append(b, h)
	b = AppendVarint(b, n)
	b = appendString(b, topic)
	if qos > 0 {
		b = append(b, byte(pid>>8), byte(pid))
	}
	if version == V5 {
		b = append(b, 0)
	}
	return append(b, payload...)
}

// AppendAck appends a PUBACK, PUBREC, PUBREL or PUBCOMP with reason "success".
func AppendAck(b []byte, typ byte, pid uint16) []byte {
	if typ == PUBREL {
		typ |= 0x02
	}
	return append(b, typ, 2, byte(pid>>8), byte(pid))
}

// AppendSubscribe appends a SUBSCRIBE packet that asks for every filter at qos.
func AppendSubscribe(b []byte, version byte, pid uint16, qos byte, filters ...string) []byte {
	n := 2
	if version == V5 {
		n++
	}
	for _, f := range filters {
		n += 2 + len(f) + 1
	}
	b = append(b, SUBSCRIBE|0x02)
	b = AppendVarint(b, n)
	b = append(b, byte(pid>>8), byte(pid))
	if version == V5 {
		b = append(b, 0)
	}
	for _, f := range filters {
		b = appendString(b, f)
		b = append(b, qos)
	}
	return b
}

// AppendPingreq appends a PINGREQ packet.
func AppendPingreq(b []byte) []byte { return append(b, PINGREQ, 0) }

// AppendDisconnect appends a normal DISCONNECT packet (valid in both versions).
func AppendDisconnect(b []byte) []byte { return append(b, DISCONNECT, 0) }

// Next finds the first packet in b. It returns the first header byte, the body
// after the fixed header, and the packet's total length n. n is 0 when b does
// not hold a whole packet yet.
func Next(b []byte) (header byte, body []byte, n int, err error) {
	if len(b) < 2 {
		return 0, nil, 0, nil
	}
	// The common case, a one-byte remaining length, is kept short.
	rem := int(b[1])
	vn := 1
	if rem >= 0x80 {
		rem, vn = Varint(b[1:])
		if vn == 0 {
			return 0, nil, 0, nil
		}
		if vn < 0 {
			return 0, nil, 0, ErrMalformed
		}
	}
	n = 1 + vn + rem
	if len(b) < n {
		return 0, nil, 0, nil
	}
	return b[0], b[1+vn : n], n, nil
}

// Publish is a decoded PUBLISH; its slices point into the input.
type Publish struct {
	Topic   []byte
	Payload []byte
	PID     uint16
}

// QoS returns the quality of service in a PUBLISH header byte.
func QoS(header byte) byte { return header >> 1 & 3 }

// ParsePublish decodes a PUBLISH body into p.
func ParsePublish(header byte, body []byte, version byte, p *Publish) error {
	if len(body) < 2 {
		return ErrMalformed
	}
	i := 2 + int(body[0])<<8 + int(body[1])
	if i > len(body) {
		return ErrMalformed
	}
	p.Topic = body[2:i]
	p.PID = 0
	if header&0x06 != 0 {
		if i+2 > len(body) {
			return ErrMalformed
		}
		p.PID = uint16(body[i])<<8 | uint16(body[i+1])
		i += 2
	}
	if version == V5 {
		l, n := Varint(body[i:])
		if n <= 0 || i+n+l > len(body) {
			return ErrMalformed
		}
		i += n + l
	}
	p.Payload = body[i:]
	return nil
}

// Ack is a decoded PUBACK, PUBREC, PUBREL or PUBCOMP.
type Ack struct {
	PID    uint16
	Reason byte
}

// ParseAck decodes the body of an acknowledgement.
func ParseAck(body []byte) (Ack, error) {
	if len(body) < 2 {
		return Ack{}, ErrMalformed
	}
	a := Ack{PID: uint16(body[0])<<8 | uint16(body[1])}
	if len(body) > 2 {
		a.Reason = body[2]
	}
	return a, nil
}

// Connack is a decoded CONNACK.
type Connack struct {
	SessionPresent bool
	Code           byte
	ReceiveMax     uint16 // 65535 unless the server said otherwise
	MaxQoS         byte   // 2 unless the server said otherwise
}

// ParseConnack decodes a CONNACK body.
func ParseConnack(body []byte, version byte) (Connack, error) {
	c := Connack{ReceiveMax: 65535, MaxQoS: 2}
	if len(body) < 2 {
		return c, ErrMalformed
	}
	c.SessionPresent = body[0]&1 != 0
	c.Code = body[1]
	if version != V5 || len(body) == 2 {
		return c, nil
	}
	l, n := Varint(body[2:])
	if n <= 0 || 2+n+l > len(body) {
		return c, ErrMalformed
	}
	for p := body[2+n : 2+n+l]; len(p) > 0; {
		id := p[0]
		size := propertySize(id, p[1:])
		if size < 0 || 1+size > len(p) {
			return c, ErrMalformed
		}
		switch id {
		case 0x21:
			c.ReceiveMax = binary.BigEndian.Uint16(p[1:])
		case 0x24:
			c.MaxQoS = p[1]
		}
		p = p[1+size:]
	}
	return c, nil
}

// propertySize returns the encoded size of the value of property id that starts
// at v, or -1.
func propertySize(id byte, v []byte) int {
	str := func(at int) int {
		if at+2 > len(v) {
			return -1
		}
		return at + 2 + int(v[at])<<8 + int(v[at+1])
	}
	switch id {
	case 0x01, 0x17, 0x19, 0x24, 0x25, 0x28, 0x29, 0x2A:
		return 1
	case 0x13, 0x21, 0x22, 0x23:
		return 2
	case 0x02, 0x11, 0x18, 0x27:
		return 4
	case 0x0B:
		_, n := Varint(v)
		return max(n, -1)
	case 0x03, 0x08, 0x09, 0x12, 0x15, 0x16, 0x1A, 0x1C, 0x1F:
		return str(0)
	case 0x26:
		n := str(0)
		if n < 0 {
			return -1
		}
		return str(n)
	}
	return -1
}

// ParseSuback returns the packet identifier and the reason codes of a SUBACK.
func ParseSuback(body []byte, version byte) (pid uint16, codes []byte, err error) {
	if len(body) < 2 {
		return 0, nil, ErrMalformed
	}
	pid = uint16(body[0])<<8 | uint16(body[1])
	body = body[2:]
	if version == V5 {
		l, n := Varint(body)
		if n <= 0 || n+l > len(body) {
			return 0, nil, ErrMalformed
		}
		body = body[n+l:]
	}
	return pid, body, nil
}

// ParseConnect returns the protocol level in a CONNECT body.
func ParseConnect(body []byte) (version byte, err error) {
	if len(body) < 10 || body[0] != 0 || body[1] != 4 || string(body[2:6]) != "MQTT" {
		return 0, ErrMalformed
	}
	if v := body[6]; v == V4 || v == V5 {
		return v, nil
	}
	return 0, ErrMalformed
}

// ParseSubscribe calls each for every filter of a SUBSCRIBE body.
func ParseSubscribe(
	body []byte,
	version byte,
	each func(filter []byte, options byte),
) (pid uint16, err error) {
	pid, rest, err := ParseSuback(body, version) // same layout up to the payload
	if err != nil {
		return 0, err
	}
	for len(rest) > 0 {
		if len(rest) < 3 {
			return 0, ErrMalformed
		}
		n := 2 + int(rest[0])<<8 + int(rest[1])
		if n+1 > len(rest) {
			return 0, ErrMalformed
		}
		each(rest[2:n], rest[n])
		rest = rest[n+1:]
	}
	return pid, nil
}

// AppendConnack appends a CONNACK that accepts the connection.
func AppendConnack(b []byte, version byte) []byte {
	if version == V5 {
		return append(b, CONNACK, 3, 0, 0, 0)
	}
	return append(b, CONNACK, 2, 0, 0)
}

// AppendSuback appends a SUBACK with the given reason codes.
func AppendSuback(b []byte, version byte, pid uint16, codes []byte) []byte {
	n := 2 + len(codes)
	if version == V5 {
		n++
	}
	b = append(b, SUBACK)
	b = AppendVarint(b, n)
	b = append(b, byte(pid>>8), byte(pid))
	if version == V5 {
		b = append(b, 0)
	}
	return append(b, codes...)
}

// Template is a pre-encoded PUBLISH whose packet identifier and payload can be
// patched in place, so that sending a message is one copy and a few stores.
type Template struct {
	Bytes   []byte
	PID     int // offset of the packet identifier, -1 for QoS 0
	Payload int // offset of the payload
}

// NewTemplate encodes a PUBLISH for repeated sending.
func NewTemplate(version byte, topic string, qos byte, retain bool, payload []byte) Template {
	t := Template{Bytes: AppendPublish(nil, version, topic, qos, retain, 0, payload), PID: -1}
	t.Payload = len(t.Bytes) - len(payload)
	if qos > 0 {
		t.PID = t.Payload - 2
		if version == V5 {
			t.PID--
		}
	}
	return t
}
