package inproc

import (
	"hash/fnv"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A bridge sends a message to another one by publishing an envelope to the inbox of that bridge,
// which is a reserved topic. So the message is stored and replicated like any other. The payload of
// an envelope has what the publishing would replace, and then the payload of the message.

// Stamp has the identity of a message, and its time of arrival in Unix nanoseconds.
type Stamp struct {
	ID      engine.MsgID
	Arrived int64
}

// StampOf returns the Stamp with which the application gets a stored message.
func StampOf(m *core.Message) Stamp {
	s := Stamp{ID: m.ID, Arrived: m.ArrivedAt()}
	if m.Properties != nil {
		s.useKey(new(engine.MessageOf(m, 0)))
	}
	return s
}

// useKey replaces the broker's own ID if the publisher has named the message with a key.
func (s *Stamp) useKey(m *engine.Message) {
	k := core.Keyed{
		Publisher: m.Publisher, User: m.User, TopicName: m.TopicName, Payload: m.Payload,
		UserProperties: m.Properties.UserProperties,
	}
	if id, hasKey := k.ID(); hasKey {
		s.ID = id
	}
}

// Derive returns the Stamp of a message that is made from this one. The same key gives the same ID.
func (s Stamp) Derive(key string) Stamp {
	h := fnv.New64a()
	_, _ = h.Write(append(codec.AppendFixed64(nil, s.ID.Origin), key...)) // cannot fail
	s.ID.Origin = h.Sum64()
	return s
}

// The flags of an envelope.
const (
	envelopeRetain = 1 << iota
	envelopeUser   // since format level 11
)

// Wrap returns the envelope with m for the topic inbox.
func Wrap(m engine.Message, s Stamp, inbox string) engine.Message {
	b := slices.Grow(record.New(), 48+len(m.TopicName)+len(m.Publisher)+len(m.Payload))
	b = codec.AppendUint(codec.AppendUint(b, s.ID.Origin), s.ID.Number)
	var flags byte
	if m.Retain {
		flags |= envelopeRetain
	}
	if m.User != "" {
		flags |= envelopeUser
	}
	b = append(codec.AppendUint(b, uint64(s.Arrived)), flags)
	b = codec.AppendString(codec.AppendString(b, m.TopicName), m.Publisher)
	if m.User != "" {
		b = codec.AppendString(b, m.User)
	}
	m.User = ""
	m.TopicName = inbox
	m.Payload = append(b, m.Payload...)
	m.Retain = false
	return m
}

// unwrap replaces an envelope by the message in it. It returns false if m is no envelope.
func unwrap(m *engine.Message, d *Delivery) bool {
	r, err := record.Open(m.Payload)
	if err != nil {
		return false
	}
	d.Stamp = Stamp{ID: engine.MsgID{Origin: r.Uint(), Number: r.Uint()}, Arrived: int64(r.Uint())}
	flags := r.Byte()
	m.Retain = flags&envelopeRetain != 0
	m.TopicName = r.String()
	m.Publisher = r.String()
	if flags&envelopeUser != 0 {
		m.User = r.String()
	}
	m.Payload = r.Rest()
	d.Forwarded = true
	return r.Err() == nil
}

// Peek returns the topic and the publisher of the message in an envelope, or "".
func Peek(payload []byte) (topic, publisher string) {
	m := engine.Message{Payload: payload}
	if !unwrap(&m, new(Delivery)) {
		return "", ""
	}
	return m.TopicName, m.Publisher
}

// IsSubscribed reports whether a session on any node gets the messages of an inbox. shared is the
// TopicFilter with which the members of a group would subscribe to it.
func IsSubscribed(b *engine.Broker, inbox, shared string) bool {
	cl := b.Cluster()
	if cl == nil {
		return b.HasSubscribers(inbox)
	}
	has := func(node string) bool {
		return cl.State().HasRoute(node, inbox) || cl.State().HasRoute(node, shared)
	}
	return cl.IsUp() && (has(cl.Name()) || slices.ContainsFunc(cl.OtherMembers(), has))
}
