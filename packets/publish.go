package packets

import "encoding/binary"

// Publish is an application message.
//
// A value can be reused to decode further packets. It then reuses the memory of its lists, and
// Decode does not allocate.
type Publish struct {
	Dup        bool
	QoS        QoS
	Retain     bool
	TopicName  string // may be empty if there is a Topic Alias
	PacketID   uint16 // 0 if and only if QoS is 0
	Payload    []byte // may be empty; Decode does not set it to nil
	Properties Properties
}

// Type returns TypePublish.
func (*Publish) Type() Type { return TypePublish }

// Decode implements Packet. It copies nothing: the TopicName, the Payload and the contents of
// Properties refer to body, and are valid until body is overwritten. UserProperties and
// SubscriptionIdentifiers are valid until the next call of Decode. Use Clone to keep them
// longer.
//
// The caller must resolve Topic Aliases, and check that a client sends no Subscription
// Identifier [MQTT-3.3.4-6].
func (p *Publish) Decode(h FixedHeader, body []byte, v Version) error {
	var r reader
	r.init(h, body, v, TypePublish)
	r.aliased = true
	p.Dup, p.Retain = h.Flags&flagDup != 0, h.Flags&flagRetain != 0
	p.QoS = QoS(h.Flags >> 1 & 3)
	p.TopicName = r.topicName(fieldTopicName)
	p.PacketID = 0
	if p.QoS > 0 {
		p.PacketID = r.packetIdentifier()
	}
	p.Properties.reset()
	if v == V5 {
		p.Properties.decode(&r, place(TypePublish))
	}
	p.checkTopicThere(&r.fault)
	p.Payload = r.b
	return r.result()
}

func (p *Publish) checkTopicThere(f *fault) {
	if p.TopicName == "" && (f.version != V5 || !p.Properties.TopicAlias.Set) {
		p.failNoTopic(f)
	}
}

func (p *Publish) failNoTopic(f *fault) {
	if f.version == V5 {
		f.fail(ProtocolError, fieldTopicName, "must not be empty without a Topic Alias",
			"section 3.3.2.1")
		return
	}
	f.failEmpty(fieldTopicName)
}

// Append implements Packet. It does not allocate if dst has space for Size bytes.
func (p *Publish) Append(dst []byte, v Version) ([]byte, error) {
	b, err := p.AppendHeader(dst, v)
	if err != nil {
		return dst, err
	}
	return append(b, p.Payload...), nil
}

// AppendHeader appends the encoded packet without its payload, so that a large payload can be
// sent without copying it. If there is an error, dst is returned unchanged.
func (p *Publish) AppendHeader(dst []byte, v Version) ([]byte, error) {
	f := fault{packet: TypePublish, version: v}
	size := p.check(&f)
	b := appendFixedHeader(dst, &f, TypePublish, p.flags(), p.remaining(v, size))
	if f.err != nil {
		return dst, f.err
	}
	b = appendText(b, p.TopicName)
	if p.QoS > 0 {
		b = binary.BigEndian.AppendUint16(b, p.PacketID)
	}
	if v == V5 {
		b = p.Properties.append(b, size)
	}
	return b, nil
}

// check checks the packet, and returns the size of its properties.
func (p *Publish) check(f *fault) int {
	switch {
	case p.QoS > 2:
		f.fail(MalformedPacket, "QoS", "must not be 3", "MQTT-3.3.1-4")
	case p.QoS > 0:
		f.checkPacketIdentifier(p.PacketID)
	case p.Dup:
		f.fail(ProtocolError, "DUP", "must be 0 when QoS is 0", "MQTT-3.3.1-2")
	case p.PacketID != 0:
		f.fail(ProtocolError, fieldPacketIdentifier, "must not be there when QoS is 0",
			f.clause("MQTT-2.3.1-5", "MQTT-2.2.1-2"))
	}
	f.checkTopicName(fieldTopicName, p.TopicName)
	p.checkTopicThere(f)
	if f.version == V5 {
		return p.Properties.check(f, place(TypePublish))
	}
	return 0
}

func (p *Publish) flags() byte {
	flags := byte(p.QoS) << 1
	if p.Dup {
		flags |= flagDup
	}
	if p.Retain {
		flags |= flagRetain
	}
	return flags
}

// remaining returns the Remaining Length. properties is the size of the properties.
func (p *Publish) remaining(v Version, properties int) int {
	n := 2 + len(p.TopicName) + len(p.Payload)
	if p.QoS > 0 {
		n += 2
	}
	if v == V5 {
		n += withLength(properties)
	}
	return n
}

// Size returns the size of the encoded packet in bytes, including the payload.
func (p *Publish) Size(v Version) int {
	n := p.remaining(v, p.Properties.size())
	return 1 + sizeVarint(n) + n
}

// PacketIDOffset returns the position of the Packet Identifier (two bytes) in the encoded
// packet. This allows a server to encode a packet once and change only the identifier for each
// receiver. For packets with QoS 0 the result is meaningless.
func (p *Publish) PacketIDOffset(v Version) int {
	return 1 + sizeVarint(p.remaining(v, p.Properties.size())) + 2 + len(p.TopicName)
}
