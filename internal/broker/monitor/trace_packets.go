package monitor

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Packets are decoded here a second time, from the bytes that were read or are written. So the
// trace shows what was on the connection, and the engine prepares nothing for it.

func (t *Tracer) followsConn(c TraceConn) bool {
	return slices.ContainsFunc(t.all(), func(r *Recorder) bool { return r.followsConn(c) })
}

// Connect reports a CONNECT, without its password.
func (t *Tracer) Connect(c TraceConn, p *packets.Connect) {
	if !t.followsConn(c) {
		return
	}
	text := fmt.Sprintf("%v, Clean Start %t, Keep Alive %d s", p.ProtocolVersion, p.CleanStart,
		p.KeepAlive)
	if seconds, ok := p.Properties.SessionExpiryInterval.Get(); ok {
		text += fmt.Sprintf(", Session Expiry Interval %d s", seconds)
	}
	if name, ok := p.UserName.Get(); ok {
		text += fmt.Sprintf(", user %q", name)
	}
	if p.Will != nil {
		text += fmt.Sprintf(", will on %q", p.Will.TopicName)
	}
	t.AddOfConn(c, &TraceEvent{
		Kind: TracePacketIn, Packet: packets.TypeConnect.String(),
		Text: text,
	})
}

// PacketIn reports a packet after CONNECT. aliases are the Topic Aliases that the client has set.
func (t *Tracer) PacketIn(c TraceConn, aliases map[uint16]string, h packets.FixedHeader,
	body []byte,
) {
	if t.followsConn(c) {
		t.packet(c, TracePacketIn, aliases, h, body)
	}
}

// PacketsOut reports the packets in the segments of one write.
func (t *Tracer) PacketsOut(c TraceConn, segments [][]byte) {
	if !t.followsConn(c) {
		return
	}
	in := stream{rest: segments}
	for {
		h, err := packets.ParseFixedHeader(in.peek(5))
		if err != nil {
			return // there are no more packets
		}
		size := h.Size + h.Remaining
		// The part before the payload is in one segment. Of a payload in another one, the start is
		// enough.
		packet := in.peek(min(size, len(in.first)+MaxPayloadBytes))
		t.packet(c, TracePacketOut, nil, h, packet[h.Size:])
		in.skip(size)
	}
}

// stream reads bytes that are split into segments.
type stream struct {
	first []byte
	rest  [][]byte
}

// peek returns the next n bytes, or all that are left. It copies them only if they are in several
// segments.
func (s *stream) peek(n int) []byte {
	s.skip(0)
	if n <= len(s.first) {
		return s.first[:n]
	}
	joined := slices.Clone(s.first)
	for _, segment := range s.rest {
		joined = append(joined, segment[:min(len(segment), n-len(joined))]...)
		if len(joined) == n {
			break
		}
	}
	return joined
}

func (s *stream) skip(n int) {
	for n >= len(s.first) && len(s.rest) > 0 {
		n -= len(s.first)
		s.first, s.rest = s.rest[0], s.rest[1:]
	}
	s.first = s.first[min(n, len(s.first)):]
}

// packet reports one packet. The body of a PUBLISH may lack the end of the payload.
func (t *Tracer) packet(c TraceConn, kind string, aliases map[uint16]string, h packets.FixedHeader,
	body []byte,
) {
	if h.Type == packets.TypePublish && c.Mount == "" && !t.mayCover(body) {
		return
	}
	e := TraceEvent{Kind: kind, Packet: h.Type.String()}
	missing := h.Remaining - len(body)
	h.Remaining = len(body)
	var err error
	if h.Type == packets.TypePublish {
		var p packets.Publish
		err = p.Decode(h, body, c.Version)
		if err == nil {
			describePublish(&e, &p, c.Mount, aliases)
			e.Size += missing
		}
	} else if p := packets.New(h.Type); p != nil && h.Type != packets.TypeConnect {
		err = p.Decode(h, body, c.Version)
		if err == nil {
			t.describe(c, &e, p)
			return
		}
	}
	if err != nil {
		e.Text = "malformed: " + err.Error()
	}
	t.AddOfConn(c, &e)
}

// mayCover returns false if the topic at the start of a PUBLISH is one that no trace follows. That
// saves the decoding of most packets.
func (t *Tracer) mayCover(body []byte) bool {
	if len(body) < 2 {
		return true
	}
	end := 2 + int(binary.BigEndian.Uint16(body))
	if end == 2 || end > len(body) { // it has a Topic Alias, or is malformed
		return true
	}
	topic := string(body[2:end])
	for _, r := range t.all() {
		if r.options.Filter == "" || topics.Match(r.options.Filter, topic) {
			return true
		}
	}
	return false
}

func describePublish(e *TraceEvent, p *packets.Publish, mount string, aliases map[uint16]string) {
	e.Topic = p.TopicName
	e.QoS = p.QoS
	e.Retain = p.Retain
	e.PacketID = p.PacketID
	e.Size = len(p.Payload)
	e.Payload = p.Payload
	if alias, ok := p.Properties.TopicAlias.Get(); ok {
		e.Text = fmt.Sprintf("Topic Alias %d", alias)
		if e.Topic == "" {
			e.Topic = aliases[alias]
		}
	}
	if p.Dup {
		e.Text = strings.TrimSuffix("DUP, "+e.Text, ", ")
	}
	if e.Topic != "" && e.Topic[0] != '$' {
		e.Topic = mount + e.Topic
	}
}

// describe reports a packet that is no PUBLISH: once, or once for each of its filters.
func (t *Tracer) describe(c TraceConn, e *TraceEvent, p packets.Packet) {
	switch p := p.(type) {
	case *packets.Subscribe:
		for _, s := range p.Subscriptions {
			e.PacketID = p.PacketID
			e.TopicFilter = mounted(c.Mount, s.TopicFilter)
			e.QoS = s.QoS
			e.Text = fmt.Sprintf("QoS %d", s.QoS)
			if s.NoLocal {
				e.Text += ", No Local"
			}
			t.AddOfConn(c, e)
		}
		return
	case *packets.Unsubscribe:
		for _, filter := range p.TopicFilters {
			e.PacketID = p.PacketID
			e.TopicFilter = mounted(c.Mount, filter)
			t.AddOfConn(c, e)
		}
		return
	case *packets.ConnAck:
		e.setCodes(0, &p.Properties, p.ReasonCode)
		e.Text += fmt.Sprintf(", Session Present %t", p.SessionPresent)
	case *packets.PubAck:
		e.setCodes(p.PacketID, &p.Properties, p.ReasonCode)
	case *packets.PubRec:
		e.setCodes(p.PacketID, &p.Properties, p.ReasonCode)
	case *packets.PubRel:
		e.setCodes(p.PacketID, &p.Properties, p.ReasonCode)
	case *packets.PubComp:
		e.setCodes(p.PacketID, &p.Properties, p.ReasonCode)
	case *packets.SubAck:
		e.setCodes(p.PacketID, &p.Properties, p.ReasonCodes...)
	case *packets.UnsubAck:
		e.setCodes(p.PacketID, &p.Properties, p.ReasonCodes...)
	case *packets.Disconnect:
		e.setCodes(0, &p.Properties, p.ReasonCode)
	case *packets.Auth:
		e.setCodes(0, &p.Properties, p.ReasonCode)
	}
	t.AddOfConn(c, e)
}

// maxListedCodes is how many reason codes of a SUBACK or UNSUBACK an event names.
const maxListedCodes = 16

// setCodes describes an answer. ReasonCode is the highest of its codes, so an error if it has one.
func (e *TraceEvent) setCodes(packetID uint16, p *packets.Properties, codes ...packets.ReasonCode) {
	var words []string
	for i, code := range codes {
		e.ReasonCode = max(e.ReasonCode, code)
		if i < maxListedCodes {
			words = append(words, fmt.Sprintf("%v (0x%02X)", code, byte(code)))
		}
	}
	if reason, ok := p.ReasonString.Get(); ok {
		words = append(words, fmt.Sprintf("%q", reason))
	}
	e.PacketID = packetID
	e.Text = strings.Join(words, ", ")
}

// mounted returns a filter of the client with its mount point.
func mounted(mount, filter string) string {
	share, shared, _ := topics.ParseShare(filter)
	switch {
	case shared:
		return strings.TrimSuffix(filter, share.Filter) + mount + share.Filter
	case strings.HasPrefix(filter, "$"):
		return filter
	}
	return mount + filter
}
