package brokertest

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// lifeClient is a client with a persistent session in the life of a single node.
type lifeClient struct {
	*life
	id      string
	version packets.Version
	conn    *mqtttest.Client // nil while it is away
	kept    bool             // the broker has acknowledged something that its session contains
}

// open connects. The broker must still have the session [MQTT-3.1.2-5].
func (c *lifeClient) open(p *packets.Connect) {
	c.conn = dial(c.t, c.process.broker, c.version)
	ack := c.conn.Connect(p)
	c.tell("%s connects", c.id)
	if c.kept {
		require.True(c.t, ack.SessionPresent, "session of %s", c.id)
	}
	c.conn.Manual = true
}

// lose ends the connection without a DISCONNECT.
func (c *lifeClient) lose() {
	if c.conn != nil {
		c.tell("%s loses its connection", c.id)
		c.conn.Close()
		c.conn = nil
	}
}

func (c *lifeClient) send(p packets.Packet) {
	c.tell("%s sends %s", c.id, brief(p))
	_ = c.conn.TrySend(encoded(c.t, c.version, p)) // receive notices the end of the connection
}

// each calls fn for the packets that arrive within a moment.
func (c *lifeClient) each(fn func(packets.Packet)) {
	for c.conn != nil {
		c.conn.Timeout = time.Duration(c.rand.IntN(300)+1) * time.Microsecond
		p, err := c.conn.TryNext()
		if err != nil {
			c.tell("%s: %v", c.id, err)
			c.lose()
			return
		}
		if p == nil {
			c.conn.Timeout = 5 * time.Second
			return
		}
		c.tell("%s gets %s", c.id, brief(p))
		fn(p)
	}
}

// brief describes a packet in the trace.
func brief(p packets.Packet) string {
	switch p := p.(type) {
	case *packets.Publish:
		return fmt.Sprintf("PUBLISH %d to %s: %s, QoS %d, DUP %t, RETAIN %t", p.PacketID,
			p.TopicName, p.Payload, p.QoS, p.Dup, p.Retain)
	case *packets.PubAck:
		return fmt.Sprintf("PUBACK %d: %v", p.PacketID, p.ReasonCode)
	case *packets.PubRec:
		return fmt.Sprintf("PUBREC %d: %v", p.PacketID, p.ReasonCode)
	case *packets.PubRel:
		return fmt.Sprintf("PUBREL %d: %v", p.PacketID, p.ReasonCode)
	case *packets.PubComp:
		return fmt.Sprintf("PUBCOMP %d: %v", p.PacketID, p.ReasonCode)
	}
	return p.Type().String()
}

// publisher publishes numbers to a topic of its own, all with the same QoS.
type publisher struct {
	lifeClient
	qos      packets.QoS
	topic    string
	inFlight []*exchange
	lastID   uint16
	next     int          // number of the next message
	refused  map[int]bool // by a reason code
	retained int          // number of the last acknowledged message with RETAIN
}

// exchange is a message that is not yet acknowledged.
type exchange struct {
	message  packets.Publish
	number   int
	received bool // there was a PUBREC
}

func newPublisher(l *life, qos packets.QoS) *publisher {
	versions := []packets.Version{packets.V311, packets.V5}
	p := &publisher{
		lifeClient: lifeClient{
			life: l, id: fmt.Sprint("pub", qos), version: versions[l.rand.IntN(2)],
		},
		qos: qos, topic: fmt.Sprint("m/", qos), refused: map[int]bool{}, retained: -1,
	}
	p.reconnect()
	return p
}

// reconnect resumes the session, and sends again what was not acknowledged [MQTT-4.4.0-1].
func (p *publisher) reconnect() {
	p.lose()
	c := &packets.Connect{ClientID: p.id}
	if p.version == packets.V5 {
		c = lasting(p.id, false)
	}
	p.open(c)
	for _, x := range p.inFlight {
		x.message.Dup = true
		p.proceed(x)
	}
}

// proceed sends the PUBLISH or the PUBREL of an exchange.
func (p *publisher) proceed(x *exchange) {
	if x.received {
		p.send(&packets.PubRel{PacketID: x.message.PacketID})
	} else {
		p.send(&x.message)
	}
}

// publishSome publishes until up to five messages are in flight. Packet identifiers are soon used
// again.
func (p *publisher) publishSome() {
	for len(p.inFlight) < 5 && p.rand.IntN(3) > 0 {
		for {
			p.lastID = p.lastID%7 + 1
			if p.find(p.lastID) == nil {
				break
			}
		}
		x := &exchange{number: p.next, message: packets.Publish{
			QoS: p.qos, Retain: p.rand.IntN(2) == 0, PacketID: p.lastID,
			TopicName: p.topic, Payload: []byte(strconv.Itoa(p.next)),
		}}
		p.next++
		p.inFlight = append(p.inFlight, x)
		p.proceed(x)
	}
}

func (p *publisher) find(id uint16) *exchange {
	for _, x := range p.inFlight {
		if x.message.PacketID == id {
			return x
		}
	}
	return nil
}

// receive handles acknowledgements. If the broker has ended the connection, the client connects
// again.
func (p *publisher) receive() {
	p.each(func(packet packets.Packet) {
		switch a := packet.(type) {
		case *packets.PubAck:
			p.acknowledged(a.PacketID, a.ReasonCode)
			p.end(a.PacketID)
		case *packets.PubRec:
			p.acknowledged(a.PacketID, a.ReasonCode)
			if a.ReasonCode.IsError() {
				p.end(a.PacketID)
			} else if x := p.find(a.PacketID); x != nil {
				x.received, p.kept = true, true
				p.proceed(x)
			}
		case *packets.PubComp:
			p.end(a.PacketID)
		}
	})
	if p.conn == nil {
		p.reconnect()
	}
}

func (p *publisher) acknowledged(id uint16, code packets.ReasonCode) {
	x := p.find(id)
	require.NotNil(p.t, x, "%s gets an acknowledgement of %d", p.id, id)
	if code.IsError() {
		p.refused[x.number] = true
	} else if x.message.Retain {
		p.retained = max(p.retained, x.number)
	}
}

func (p *publisher) end(id uint16) {
	p.inFlight = slices.DeleteFunc(p.inFlight, func(x *exchange) bool {
		return x.message.PacketID == id
	})
}

// subscriber has a persistent session, and acknowledges what it gets.
type subscriber struct {
	lifeClient
	had        *receipts
	unreleased map[uint16]string // QoS 2 messages before their PUBREL, by packet identifier
}

func newSubscriber(l *life, id string, had *receipts, filters ...string) *subscriber {
	s := &subscriber{
		lifeClient: lifeClient{life: l, id: id, version: packets.V5},
		had:        had, unreleased: map[uint16]string{},
	}
	s.connect(0)
	s.conn.Subscribe(2, filters...)
	s.kept = true
	return s
}

// connect resumes the session. A Receive Maximum of 0 stands for the default.
func (s *subscriber) connect(receiveMaximum uint16) {
	p := lasting(s.id, false)
	if receiveMaximum > 0 {
		p.Properties.ReceiveMaximum = packets.Some(receiveMaximum)
	}
	s.open(p)
}

// receive takes and acknowledges messages.
func (s *subscriber) receive() {
	s.each(func(packet packets.Packet) {
		switch p := packet.(type) {
		case *packets.Publish:
			if !s.isRepeated(p) {
				s.had.add(p.TopicName, number(s.t, p))
			}
			if p.QoS == 1 {
				s.send(&packets.PubAck{PacketID: p.PacketID})
			} else {
				s.send(&packets.PubRec{PacketID: p.PacketID})
			}
		case *packets.PubRel:
			delete(s.unreleased, p.PacketID)
			s.send(&packets.PubComp{PacketID: p.PacketID})
		}
	})
}

// isRepeated reports whether a QoS 2 message comes again before its PUBREL. Until then, no other
// message may have its packet identifier, because a client would ignore it [MQTT-4.3.3-10].
func (s *subscriber) isRepeated(p *packets.Publish) bool {
	if p.QoS < 2 {
		return false
	}
	message := fmt.Sprintf("%s %s", p.TopicName, p.Payload)
	before, repeated := s.unreleased[p.PacketID]
	s.unreleased[p.PacketID] = message
	if repeated {
		require.Equal(s.t, before, message, "%s: packet identifier %d", s.id, p.PacketID)
	}
	return repeated
}
