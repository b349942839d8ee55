package session

import (
	"bytes"
	"encoding/binary"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// ID identifies a message in the whole cluster.
type ID struct {
	Origin uint64 // the incarnation of the node that accepted the message from its publisher
	Number uint64
}

// Bytes returns the ID as the application gets it.
func (id ID) Bytes() (b [16]byte) {
	binary.BigEndian.PutUint64(b[:8], id.Origin)
	binary.BigEndian.PutUint64(b[8:], id.Number)
	return b
}

// Origin identifies a publication independently of the ID of its Message. It is used if the message
// may be published again through another node, where it gets another ID. It is either the exchange
// of QoS 2 with the publisher, or, for a will, the connection. All times are logical times; see
// package dedup.
type Origin struct {
	PacketID uint16
	Will     uint64 // the epoch of the connection if the message is a will; otherwise 0
	At       uint64 // when the exchange began
	// Again is the time at which the connection started on which the publisher has sent the message
	// again, 0 if it has not.
	Again uint64
}

// Message is an application message. All sessions that it is delivered to share it. It never
// changes.
type Message struct {
	ID        ID
	TopicName string
	Payload   []byte
	// Properties are those that are forwarded: Payload Format Indicator, Content Type, Response
	// Topic, Correlation Data and User Properties. It is nil if there are none. The Message
	// Expiry Interval is in Expires.
	Properties *packets.Properties
	// Publisher is the ClientID of the publisher.
	Publisher string
	// User is the name under which the publisher was authenticated, or "".
	User string
	// Origin is nil unless the message may be published again through another node.
	Origin *Origin
	// Expires is the time at which the message expires, in Unix nanoseconds; 0 means never.
	Expires int64
	// Retained is the number of a retained message on its node: the time at which it was retained,
	// in Unix nanoseconds, or a little more, so that each message has a higher number than the one
	// before. It is lower if the node has restored the message. This package does not use it.
	Retained uint64
	QoS      packets.QoS
	Retain   bool // as published
	flags    byte
	arrived  arrival // see ArrivedAt
}

// The bits of Message.flags. They share a byte, because one more would enlarge every message by 16.
const (
	durabilityBits = 3
	flagTimed      = 1 << 2
)

// Durability returns where the message must be stored before it is acknowledged, as a value of the
// broker's type Durability. This package does not use it.
func (m *Message) Durability() byte { return m.flags & durabilityBits }

// SetDurability sets the Durability of a message that no session has yet.
func (m *Message) SetDurability(d byte) { m.flags = m.flags&^durabilityBits | d&durabilityBits }

// WithoutOrigin returns m if it has no Origin, and otherwise a copy without one. m may be nil.
func (m *Message) WithoutOrigin() *Message {
	if m == nil || m.Origin == nil {
		return m
	}
	bare := *m
	bare.Origin = nil
	return &bare
}

// perMessage is the approximate memory that a queued message needs in addition to its topic and
// payload, in bytes.
const perMessage = 128

// perUserProperty is what a User Property has in a packet besides its key and its value.
const perUserProperty = 5

// SizeOf returns the size of a message for all limits in bytes: its topic, its payload and the
// properties that are forwarded. p may be nil.
func SizeOf(topic string, payload []byte, p *packets.Properties) int {
	n := len(topic) + len(payload)
	if p == nil {
		return n
	}
	n += len(p.ContentType.Value) + len(p.ResponseTopic.Value) + len(p.CorrelationData)
	for _, u := range p.UserProperties {
		n += perUserProperty + len(u.Key) + len(u.Value)
	}
	return n
}

// Size returns the result of SizeOf.
func (m *Message) Size() int { return SizeOf(m.TopicName, m.Payload, m.Properties) }

// Cost returns what the message counts in a queue. Stores have sums of it, so it must not change.
// That is why it leaves out perUserProperty.
func (m *Message) Cost() int {
	n := perMessage + len(m.TopicName) + len(m.Payload)
	if m.Properties != nil {
		n += propertiesCost(m.Properties)
	}
	return n
}

func propertiesCost(p *packets.Properties) int {
	return SizeOf("", nil, p) - perUserProperty*len(p.UserProperties)
}

// Memory returns about how many bytes of memory the message takes.
func (m *Message) Memory() int {
	const properties, userProperty = 320, 32
	n := m.Cost() + len(m.Publisher) + len(m.User)
	if m.Properties != nil {
		n += properties + userProperty*len(m.Properties.UserProperties)
	}
	return n
}

// Expired reports whether the message has expired at now, in Unix nanoseconds.
func (m *Message) Expired(now int64) bool { return m.Expires != 0 && now >= m.Expires }

// ExpiryInterval returns the Message Expiry Interval to send at now: the remaining time
// [MQTT-3.3.2-6].
func (m *Message) ExpiryInterval(now int64) (interval packets.Optional[uint32]) {
	if m.Expires == 0 {
		return interval
	}
	return packets.Some(uint32((max(0, m.Expires-now) + second - 1) / second))
}

// NewMessage copies a decoded PUBLISH into new memory. The message has no publisher.
func NewMessage(p *packets.Publish, now int64) *Message { return NewMessageOf(p, "", "", now) }

// NewMessageOf is NewMessage, and also copies the ClientID and the user of the publisher.
func NewMessageOf(p *packets.Publish, publisher, user string, now int64) *Message {
	m, text := allocate(len(p.TopicName) + len(publisher) + len(user) + len(p.Payload))
	if text == nil { // Join does not clear the memory before it fills it
		text = bytes.Join([][]byte{
			aliasBytes(p.TopicName), aliasBytes(publisher), aliasBytes(user), p.Payload,
		}, nil)
	} else {
		text = append(append(text, p.TopicName...), publisher...)
		text = append(append(text, user...), p.Payload...)
	}
	m.TopicName, text = aliasString(text[:len(p.TopicName)]), text[len(p.TopicName):]
	m.Publisher, text = aliasString(text[:len(publisher)]), text[len(publisher):]
	m.User, m.Payload = aliasString(text[:len(user)]), text[len(user):]
	m.QoS = p.QoS
	m.Retain = p.Retain
	m.arrived.set(now)
	m.Properties = ForwardedProperties(&p.Properties)
	if v, ok := p.Properties.MessageExpiryInterval.Get(); ok {
		m.Expires = now + int64(v)*second
	}
	return m
}

// OwnText copies the topic, the publisher and the payload of a message that no session has yet
// into one piece of new memory. The user gets memory of its own.
func (m *Message) OwnText() {
	m.User = strings.Clone(m.User)
	at := strings.Index(m.TopicName, m.Publisher) // the topic often names the device
	publisher := ""
	if at < 0 {
		at = len(m.TopicName)
		publisher = m.Publisher
	}
	text := bytes.Join([][]byte{aliasBytes(m.TopicName), aliasBytes(publisher), m.Payload}, nil)
	m.Publisher = aliasString(text[at : at+len(m.Publisher)])
	m.TopicName = aliasString(text[:len(m.TopicName)])
	m.Payload = text[len(text)-len(m.Payload):]
}

const second = int64(1e9)

// allocate returns a Message and, if its text of n bytes is short, space for that in the same
// memory, since each allocation takes time.
func allocate(n int) (m *Message, text []byte) {
	switch {
	case n <= 32:
		m := new(struct {
			Message
			text [32]byte
		})
		return &m.Message, m.text[:0:n]
	case n <= 64:
		m := new(struct {
			Message
			text [64]byte
		})
		return &m.Message, m.text[:0:n]
	case n <= 96:
		m := new(struct {
			Message
			text [96]byte
		})
		return &m.Message, m.text[:0:n]
	}
	return new(Message), nil
}

// ForwardedProperties returns a copy of the properties that a server must forward unaltered
// [MQTT-3.3.2-4, -15, -16, -17, -18, -20], or nil if p has none.
func ForwardedProperties(p *packets.Properties) *packets.Properties {
	if !p.PayloadFormatIndicator.Set && !p.ContentType.Set && !p.ResponseTopic.Set &&
		p.CorrelationData == nil &&
		len(p.UserProperties) == 0 {
		return nil
	}
	f := &packets.Properties{PayloadFormatIndicator: p.PayloadFormatIndicator}
	if v, ok := p.ContentType.Get(); ok {
		f.ContentType = packets.Some(strings.Clone(v))
	}
	if v, ok := p.ResponseTopic.Get(); ok {
		f.ResponseTopic = packets.Some(strings.Clone(v))
	}
	if p.CorrelationData != nil {
		f.CorrelationData = append([]byte{}, p.CorrelationData...)
	}
	if len(p.UserProperties) > 0 {
		f.UserProperties = cloneUserProperties(p.UserProperties)
	}
	return f
}

// cloneUserProperties copies all keys and values into one piece of memory.
func cloneUserProperties(list []packets.UserProperty) []packets.UserProperty {
	size := 0
	for _, u := range list {
		size += len(u.Key) + len(u.Value)
	}
	text := make([]byte, 0, size)
	clone := func(s string) string {
		text = append(text, s...)
		return aliasString(text[len(text)-len(s):])
	}
	own := make([]packets.UserProperty, len(list))
	for i, u := range list {
		own[i] = packets.UserProperty{Key: clone(u.Key), Value: clone(u.Value)}
	}
	return own
}
