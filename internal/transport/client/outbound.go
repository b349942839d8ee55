package client

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Publication is a message for the broker. It belongs to the Client from the time when that gets
// it until Owner.Ended is called, and may then be used again.
type Publication struct {
	TopicName string
	Payload   []byte
	// QoS and Retain are lowered to what the broker supports.
	QoS    packets.QoS
	Retain bool
	// IsRepeated has a QoS 0 message sent again on the next connection, unless the broker has
	// answered a later packet. It may then arrive twice.
	IsRepeated bool
	// Properties may be nil. Only those that travel with a message are used, and UserProperties
	// takes the place of its own.
	Properties     *packets.Properties
	UserProperties []packets.UserProperty
	// Expires is when the message expires, and Arrived the time for session.StateArrival. Both are
	// in Unix nanoseconds, and may be 0.
	Expires, Arrived int64
	Owner            Owner

	exchange
}

// Owner is told what has become of a Publication.
type Owner interface {
	// Ended is called without a lock, and must not block. code is that of the broker's answer.
	Ended(why session.Why, code packets.ReasonCode)
}

type ownerFunc func(session.Why, packets.ReasonCode)

func (f ownerFunc) Ended(why session.Why, code packets.ReasonCode) { f(why, code) }

// exchange is the state of a Publication in the Client.
type exchange struct {
	number   uint64 // in the order in which messages were first sent
	mark     mark   // on the present connection
	id       uint16
	sentQoS  packets.QoS
	state    session.State
	isActive bool // it counts for the Receive Maximum of the present connection
	isDup    bool
}

// ending is a call of Owner.Ended that is due.
type ending struct {
	owner Owner
	why   session.Why
	code  packets.ReasonCode
}

// QoS 2 messages have only the packet identifiers up to lastQoS2ID, and all other packets have
// higher ones. So a Client that continues the session of an earlier one has few to release.
const lastQoS2ID = 1024

// outbound has the messages for the broker that outlive a connection. It is guarded by Client.mu.
type outbound struct {
	// waiting has the messages that go before those of Config.Next: first those that must be sent
	// again, in their order, and then those of Client.Publish.
	waiting []*Publication
	open    map[uint16]*Publication // by packet identifier
	number  uint64                  // of the last message that was sent

	lastID, lastIDOfQoS2 uint16
	// isInSync says that the broker has no packet identifier from an earlier Client.
	isInSync bool
	// abandoned has packet identifiers of QoS 2 that the broker may hold, and that need a PUBREL.
	abandoned []uint16
}

// Publish queues a QoS 1 or 2 message, and sends it when there is a connection, again and again,
// until the broker has answered. then is called as Owner.Ended is.
func (c *Client) Publish(m *session.Message, qos packets.QoS, retain bool,
	then func(session.Why, packets.ReasonCode),
) {
	p := &Publication{
		TopicName: m.TopicName, Payload: m.Payload, QoS: qos, Retain: retain,
		Properties: m.Properties, Expires: m.Expires, Owner: ownerFunc(then),
	}
	if m.Properties != nil {
		p.UserProperties = m.Properties.UserProperties
	}
	c.mu.Lock()
	c.waiting = append(c.waiting, p)
	c.mu.Unlock()
	c.Wake()
}

// HasUnanswered reports whether a QoS 1 or 2 message was sent and waits for its answer.
func (c *Client) HasUnanswered() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.open) > 0
}

// WithdrawFirst ends the first message that was sent and has no answer, with session.Removed. It
// reports whether there was one. It must not be called while there is a connection.
func (c *Client) WithdrawFirst() bool {
	c.mu.Lock()
	defer c.unlock()
	i := slices.IndexFunc(c.waiting, func(p *Publication) bool { return p.state == session.Sent })
	if i < 0 {
		return false
	}
	c.abandon(c.waiting[i])
	c.end(c.waiting[i], session.Removed, packets.Success)
	c.waiting = slices.Delete(c.waiting, i, i+1)
	return true
}

// abandon makes a message a new one. If the broker may have had it with QoS 2, it gets a PUBREL.
// Otherwise it would take a later message for a copy [MQTT-4.3.3-10]. The caller holds c.mu.
func (c *Client) abandon(p *Publication) {
	if p.state != session.Queued && p.sentQoS == 2 {
		c.abandoned = append(c.abandoned, p.id)
	}
	delete(c.open, p.id)
	p.exchange = exchange{number: p.number}
}

// end has p.Owner told as soon as c.mu is released.
func (c *Client) end(p *Publication, why session.Why, code packets.ReasonCode) {
	if p.isActive {
		c.link.active--
	}
	delete(c.open, p.id)
	p.exchange = exchange{}
	c.ended = append(c.ended, ending{p.Owner, why, code})
}

// freeID returns a packet identifier that no message has [MQTT-2.2.1-3], or 0 if there is none.
func (o *outbound) freeID(qos packets.QoS) uint16 {
	last, lowest, highest := &o.lastID, uint16(lastQoS2ID+1), uint16(math.MaxUint16)
	if qos == 2 {
		last, lowest, highest = &o.lastIDOfQoS2, 1, lastQoS2ID
	}
	for range highest - lowest + 1 {
		if *last < lowest || *last == highest {
			*last = lowest
		} else {
			*last++
		}
		if o.open[*last] == nil {
			return *last
		}
	}
	return 0
}

// resume continues the session on a new connection. The exchanges that are open on the broker go on
// with their packet identifiers [MQTT-4.4.0-1]. All other messages count as new ones. The caller
// holds c.mu.
//
// If the broker has no session [MQTT-3.2.2-5], even a message that had its PUBREC is sent again,
// and may arrive twice. mosquitto publishes only at the PUBREL, so it may have lost that message.
func (l *link) resume(isPresent bool) {
	c := l.c
	c.waiting = slices.DeleteFunc(c.waiting, func(p *Publication) bool {
		if isPresent && p.state == session.Released {
			l.appendAck(packets.TypePubRel, p.id, packets.Success)
			l.activate(p)
			return true
		}
		if !isPresent || p.sentQoS > l.maxQoS || p.Retain && !l.canRetain {
			c.abandon(p)
		}
		return false
	})
	if !isPresent {
		c.isInSync = true
		c.abandoned = nil
		clear(c.unreleased)
	}
	l.releaseAbandoned()
}

func (l *link) releaseAbandoned() {
	for _, id := range l.c.abandoned {
		l.appendAck(packets.TypePubRel, id, packets.Success)
	}
	l.c.abandoned = nil
}

func (l *link) activate(p *Publication) {
	p.isActive = true
	l.active++
}

// suspend makes the messages without an answer wait for the next connection, in their order. The
// caller holds c.mu.
func (l *link) suspend() {
	c := l.c
	again := l.unconfirmed
	for p := range maps.Values(c.open) {
		if p.isActive { // the others are still waiting
			p.isActive = false
			again = append(again, p)
		}
	}
	l.unconfirmed = nil
	slices.SortFunc(again, func(a, b *Publication) int { return cmp.Compare(a.number, b.number) })
	c.waiting = append(again, c.waiting...)
}

const (
	// maxWrite is the size at which a write takes no further message.
	maxWrite = 256 << 10
	// urgentBytes is how far urgent messages may exceed the window.
	urgentBytes = 4 << 10
)

// fill encodes as many messages as the Receive Maximum and the window allow. The caller holds c.mu.
func (l *link) fill() {
	c := l.c
	now := time.Now()
	isPaced := c.cfg.Next != nil
	// TLS passes a write on only when all of it has arrived. If that were the whole window, the
	// link would be idle while the answers come back.
	most := int(min(maxWrite, l.window.size/4))
	for l.active < l.maxActive && l.out.Len() < most {
		start := l.position()
		isFull := isPaced && l.window.isFull(start)
		if !isFull {
			l.excess = 0
		}
		p := l.nextPublication(isFull)
		if p == nil {
			break
		}
		if !l.publish(p, now) {
			c.waiting = slices.Insert(c.waiting, 0, p)
			break
		}
		if isFull {
			l.excess += l.position() - start
		}
	}
	awaitsAnswer := l.window.marked > l.window.confirmed
	if isPaced && l.window.needsMark(l.position()) || len(l.unconfirmed) > 0 && !awaitsAnswer {
		l.appendPing(now)
	}
	l.isLimited = l.active >= l.maxActive || l.window.isFull(l.position()) ||
		len(c.waiting)+len(l.unconfirmed) > 0
}

// nextPublication returns nil if no message may be sent.
func (l *link) nextPublication(isFull bool) *Publication {
	c := l.c
	switch {
	case len(c.waiting) > 0 && !isFull:
		p := c.waiting[0]
		c.waiting[0] = nil
		c.waiting = c.waiting[1:]
		return p
	case len(c.waiting) > 0, c.cfg.Next == nil, l.excess >= urgentBytes:
		return nil
	}
	return c.cfg.Next(isFull)
}

// publish encodes a message, or ends it. It returns false if the message must wait.
func (l *link) publish(p *Publication, now time.Time) bool {
	c := l.c
	if p.Expires != 0 && now.UnixNano() >= p.Expires {
		l.discard(p, session.Expired) // also a repetition, since nobody wants a late command
		return true
	}
	p.isDup = p.state == session.Sent
	if !p.isDup && !l.begin(p) {
		return false
	}
	start := l.position()
	if !l.appendPublish(p, now.UnixNano()) {
		l.discard(p, session.TooLarge) // [MQTT-3.2.2-15]
		return true
	}
	l.window.sent(l.position()-start, l.position())
	if p.number == 0 {
		c.number++
		p.number = c.number
	}
	switch {
	case p.sentQoS > 0:
		p.state = session.Sent
		p.mark = l.window.mark(l.position(), now)
		c.open[p.id] = p
		l.activate(p)
	case p.IsRepeated || p.QoS > 0:
		p.mark = mark{end: l.position()}
		l.unconfirmed = append(l.unconfirmed, p)
	default:
		c.end(p, session.Acknowledged, packets.Success)
	}
	return true
}

// begin gives a new message its QoS [MQTT-3.2.2-11] and its packet identifier. It returns false if
// the message must wait.
func (l *link) begin(p *Publication) bool {
	p.sentQoS = min(p.QoS, l.maxQoS)
	if p.sentQoS == 2 && !l.c.isInSync {
		l.releaseEarlier()
		return false
	}
	if p.sentQoS > 0 {
		p.id = l.c.freeID(p.sentQoS)
	}
	return p.sentQoS == 0 || p.id != 0
}

func (l *link) discard(p *Publication, why session.Why) {
	l.c.abandon(p)
	l.releaseAbandoned()
	l.c.end(p, why, packets.Success)
}

// releaseEarlier sends a PUBREL for each packet identifier that an earlier Client may have used
// with QoS 2. Its process may have been killed between a PUBLISH and its PUBREL. The broker would
// take a new message with that identifier for a duplicate, and acknowledge it without delivering it
// [MQTT-4.3.3-10]. The last PUBCOMP sets isInSync. The caller holds c.mu.
func (l *link) releaseEarlier() {
	if l.releasing != 0 {
		return
	}
	l.releasing = lastQoS2ID
	if l.c.cfg.ReleasesAll {
		l.releasing = math.MaxUint16
	}
	for id := range l.releasing {
		l.appendAck(packets.TypePubRel, id+1, packets.Success)
	}
}

// appendPublish returns false if the packet cannot be encoded, or is too large for the broker.
func (l *link) appendPublish(p *Publication, now int64) bool {
	version := l.c.cfg.Version
	packet := packets.Publish{
		TopicName: p.TopicName, Payload: p.Payload, QoS: p.sentQoS, PacketID: p.id, Dup: p.isDup,
		Retain: p.Retain && l.canRetain, // [MQTT-3.2.2-14]
	}
	if version >= packets.V5 {
		l.setProperties(&packet, p, now)
	}
	alias, isKnown := l.aliases[p.TopicName]
	if isKnown {
		packet.TopicName = ""
	} else if len(l.aliases) < l.maxAliases {
		alias = uint16(len(l.aliases) + 1) //nolint:gosec // see maxAliases
	}
	if alias != 0 {
		packet.Properties.TopicAlias = packets.Some(alias)
	}
	size := packet.Size(version)
	if size > l.maxPacket {
		return false
	}
	b, err := packet.AppendHeader(l.out.Reserve(size-len(p.Payload)), version)
	if err != nil {
		return false
	}
	l.out.Commit(b)
	l.out.AppendShared(p.Payload)
	if alias != 0 && !isKnown {
		l.aliases[strings.Clone(p.TopicName)] = alias // it shares memory with the payload
	}
	return true
}

func (l *link) setProperties(packet *packets.Publish, p *Publication, now int64) {
	to := &packet.Properties
	if from := p.Properties; from != nil {
		to.PayloadFormatIndicator = from.PayloadFormatIndicator
		to.ContentType = from.ContentType
		to.ResponseTopic = from.ResponseTopic
		to.CorrelationData = from.CorrelationData
	}
	to.UserProperties = p.UserProperties
	if l.bridgeMark != "" {
		l.compact = session.AppendCompact(l.compact[:0], p.UserProperties, l.bridgeMark)
		to.UserProperties = l.compact
	}
	if packet.Retain {
		peer := session.Peer{Connected: l.since, IsUpToDate: l.bridgeMark != "" && len(l.acks) == 0}
		to.UserProperties = session.StateArrival(to.UserProperties, p.Arrived, now, peer)
	}
	if p.Expires != 0 {
		rest := session.Message{Expires: p.Expires}
		to.MessageExpiryInterval = rest.ExpiryInterval(now)
	}
}

// firstUnacknowledged is for session.LimitToUnseen.
func (l *link) firstUnacknowledged() int64 {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	first := time.Now().UnixNano()
	for _, p := range l.c.open {
		first = min(first, p.Arrived)
	}
	for _, p := range l.unconfirmed {
		first = min(first, p.Arrived)
	}
	return first
}

// confirm handles the answer to the packet with a mark. The caller holds c.mu.
func (l *link) confirm(m mark) {
	l.window.answered(m, l.heard)
	for len(l.unconfirmed) > 0 && l.unconfirmed[0].mark.end <= m.end {
		l.c.end(l.unconfirmed[0], session.Acknowledged, packets.Success)
		l.unconfirmed[0] = nil
		l.unconfirmed = l.unconfirmed[1:]
	}
}

// answered handles a PUBACK, a PUBREC, a PUBCOMP or a PINGRESP. What follows from it waits for
// link.settle.
func (l *link) answered(t packets.Type, id uint16, code packets.ReasonCode) {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.link != l {
		return
	}
	l.hasAnswers = true
	p := c.open[id]
	isSent := p != nil && p.isActive && p.state == session.Sent
	switch {
	case t == packets.TypePingResp && len(l.pings) > 0:
		l.confirm(l.pings[0])
		l.pings = l.pings[1:]
	case t == packets.TypePubAck && isSent && p.sentQoS == 1:
		l.confirm(p.mark)
		l.finish(p, code)
	case t == packets.TypePubRec && isSent && p.sentQoS == 2:
		l.confirm(p.mark)
		l.pubRec(p, code)
	case t == packets.TypePubRec && !code.IsError():
		l.appendAck(packets.TypePubRel, id, packets.Success)
	case t == packets.TypePubComp && p != nil && p.state == session.Released:
		l.finish(p, packets.Success)
	case t == packets.TypePubComp && id == l.releasing:
		c.isInSync = true
	}
}

// pubRec handles a PUBREC. EMQX answers the repetition of a message that it has accepted with
// Packet Identifier in use, and still waits for the PUBREL.
func (l *link) pubRec(p *Publication, code packets.ReasonCode) {
	if code.IsError() && (code != packets.PacketIdentifierInUse || !p.isDup) {
		l.finish(p, code)
		return
	}
	p.state = session.Released
	l.appendAck(packets.TypePubRel, p.id, packets.Success) // [MQTT-4.3.3-4]
}

func (l *link) finish(p *Publication, code packets.ReasonCode) {
	why := session.Acknowledged
	if code.IsError() {
		why = session.Refused
	}
	if code == packets.QuotaExceeded && !l.c.isInSync {
		l.releaseEarlier() // mosquitto counts the earlier exchanges against its limit
	}
	l.c.end(p, why, code)
}
