package session

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/packets"
)

// SendQoS0 encodes a QoS 0 message into the outbox. It returns false if the client does not accept
// a packet of this size, or if a Taker has no space.
func (s *Session) SendQoS0(out *outbox.Buffer, e *Entry, now int64) bool {
	return s.takerHasRoom(e) && s.within(e.Msg) && s.appendPublish(out, e, false, now)
}

// Plain reports whether the client can get a copy of a PUBLISH of QoS 0 that was encoded for
// other clients of the same protocol version. size is its size. It must have neither Subscription
// Identifiers nor a Topic Alias.
func (s *Session) Plain(size int) bool {
	return s.conn.Taker == nil && s.conn.Mount == "" && s.conn.TopicAliasMaximum == 0 &&
		(s.conn.MaximumPacketSize == 0 || size <= s.conn.MaximumPacketSize)
}

func (s *Session) takerHasRoom(e *Entry) bool { return s.conn.Taker == nil || s.conn.Taker.Room(e) }

// within reports whether the topic of m is below the client's mount point.
func (s *Session) within(m *Message) bool { return strings.HasPrefix(m.TopicName, s.conn.Mount) }

// topic returns the TopicName as the client has asked for it, and without the mount point.
func (s *Session) topic(e *Entry) string {
	return s.conn.Topics.ToClient(e.Msg.TopicName[len(s.conn.Mount):], e.SubIDs)
}

// appendPublish encodes e for this connection. It appends nothing and returns false if the packet
// cannot be encoded, or is larger than the client's Maximum Packet Size.
func (s *Session) appendPublish(out *outbox.Buffer, e *Entry, dup bool, now int64) bool {
	if t := s.conn.Taker; t != nil {
		t.Take(e, dup, now)
		return true
	}
	m := e.Msg
	v5 := s.conn.Version >= packets.V5
	if v5 && (m.Properties != nil || m.Expires != 0 || len(e.SubIDs) > 0 ||
		s.conn.TopicAliasMaximum > 0 || e.Retain && s.conn.BridgeSince != 0) {
		return s.appendFull(out, e, dup, now)
	}
	name := s.topic(e)
	remaining := 2 + len(name) + len(m.Payload)
	if e.QoS > 0 {
		remaining += 2
	}
	if v5 {
		remaining++
	}
	if !s.fits(remaining) {
		return false
	}
	head := 1 + 4 + remaining - len(m.Payload)
	large := len(m.Payload) >= outbox.ShareFrom
	if !large {
		head += len(m.Payload)
	}
	b := out.Reserve(head)
	b = append(b, firstByte(e.QoS, dup, e.Retain))
	b = appendVarint(b, remaining)
	b = append(b, byte(len(name)>>8), byte(len(name)))
	b = append(b, name...)
	if e.QoS > 0 {
		b = append(b, byte(e.PacketID>>8), byte(e.PacketID))
	}
	if v5 {
		b = append(b, 0)
	}
	if !large {
		out.Commit(append(b, m.Payload...))
		return true
	}
	out.Commit(b)
	out.AppendShared(m.Payload)
	return true
}

// IsTooLarge reports whether the client is connected, and e exceeds its Maximum Packet Size.
func (s *Session) IsTooLarge(e *Entry, now int64) bool {
	if !s.attached || s.conn.MaximumPacketSize == 0 || !s.within(e.Msg) {
		return false
	}
	var p packets.Publish
	s.prepare(&p, e, false, now)
	return p.Size(s.conn.Version) > s.conn.MaximumPacketSize
}

// prepare sets p to the MQTT 5 PUBLISH of e. It returns the TopicName if p introduces an alias.
func (s *Session) prepare(p *packets.Publish, e *Entry, dup bool, now int64) (aliased string) {
	m := e.Msg
	*p = packets.Publish{
		Dup: dup, QoS: e.QoS, Retain: e.Retain, TopicName: s.topic(e), PacketID: e.PacketID,
		Payload: m.Payload,
	}
	if m.Properties != nil {
		p.Properties = *m.Properties
		s.unmountResponse(&p.Properties, m.Publisher)
	}
	if since := s.conn.BridgeSince; e.Retain && since != 0 {
		list := &p.Properties.UserProperties
		*list = StateArrival(*list, m.ArrivedAt(), now, Peer{since, s.inWindow == 0})
	}
	p.Properties.SubscriptionIdentifiers = Identifiers(e.SubIDs) // [MQTT-3.3.4-3]
	p.Properties.MessageExpiryInterval = m.ExpiryInterval(now)
	alias, known := s.aliases.lookup(p.TopicName, s.conn.TopicAliasMaximum)
	if alias == 0 {
		return ""
	}
	p.Properties.TopicAlias = packets.Some(alias)
	if known {
		p.TopicName = ""
	}
	return p.TopicName
}

// appendFull encodes an MQTT 5 PUBLISH with properties.
func (s *Session) appendFull(out *outbox.Buffer, e *Entry, dup bool, now int64) bool {
	var p packets.Publish
	aliased := s.prepare(&p, e, dup, now)
	size := p.Size(s.conn.Version)
	if s.conn.MaximumPacketSize != 0 && size > s.conn.MaximumPacketSize {
		return false
	}
	b, err := p.AppendHeader(out.Reserve(size-len(p.Payload)), s.conn.Version)
	if err != nil {
		return false
	}
	out.Commit(b)
	out.AppendShared(p.Payload)
	if aliased != "" {
		s.aliases.learn(aliased, p.Properties.TopicAlias.Value)
	}
	return true
}

// ResponsePrefix starts the Response Topics that Broker.Request generates. 26 random letters and
// digits follow.
const ResponsePrefix = "response/"

// unmountResponse removes the mount point from the Response Topic. If the Response Topic is not
// below the mount point, it is left out, since the client could not publish to it. One that
// Broker.Request has generated stays, since that method also listens below the mount point.
func (s *Session) unmountResponse(p *packets.Properties, publisher string) {
	whole, ok := p.ResponseTopic.Get()
	if !ok || s.conn.Mount == "" {
		return
	}
	p.ResponseTopic = packets.Optional[string]{}
	if own, ok := strings.CutPrefix(whole, s.conn.Mount); ok && own != "" {
		p.ResponseTopic = packets.Some(own)
	} else if rest, ok := strings.CutPrefix(whole, ResponsePrefix); ok && publisher == "" &&
		len(rest) == 26 {
		p.ResponseTopic = packets.Some(whole)
	}
}

func (s *Session) fits(remaining int) bool {
	limit := s.conn.MaximumPacketSize
	return remaining <= maxRemaining && (limit == 0 || 1+varintSize(remaining)+remaining <= limit)
}

const maxRemaining = 268_435_455

// firstByte returns the first byte of a PUBLISH.
func firstByte(qos packets.QoS, dup, retain bool) byte {
	b := byte(packets.TypePublish)<<4 | byte(qos)<<1
	if dup {
		b |= 8
	}
	if retain {
		b |= 1
	}
	return b
}

func varintSize(n int) int {
	switch {
	case n < 1<<7:
		return 1
	case n < 1<<14:
		return 2
	case n < 1<<21:
		return 3
	}
	return 4
}

func appendVarint(b []byte, n int) []byte {
	for n >= 0x80 {
		b = append(b, byte(n)|0x80)
		n >>= 7
	}
	return append(b, byte(n))
}
