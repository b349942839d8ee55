package modeltest_test

import (
	"bufio"
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/tests/modeltest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// conn is a connection of a client.
type conn struct {
	net.Conn
	client  string
	node    int
	connect *packets.Connect
	manual  bool

	accepted, givenUp, ended  bool
	mayBeRefused, hasPingResp bool
	hasExcess                 bool             // the broker has discarded one of its messages
	isCutOff                  bool             // its node is isolated
	unanswered                []packets.Packet // PUBLISH and PUBREL
}

func (c *conn) isV5() bool { return c.connect.ProtocolVersion == packets.V5 }

// event is a packet from the broker, the error that has ended a connection, or a counted drop.
type event struct {
	conn   *conn
	at     time.Time
	packet packets.Packet
	err    error
	drop   *shoal.DroppedEvent
	// handled is a message that the Handler of a stream has got.
	handled *streams.Message
}

// inbox has the events of all connections in their order.
type inbox struct {
	mu      sync.Mutex
	events  []event
	arrived chan struct{}
	// dropsFirst puts a drop before the packets of the same moment, which may tell of it.
	dropsFirst bool
}

// readFrom returns when the connection has ended.
func (in *inbox) readFrom(c *conn) {
	defer func() { _ = c.Close() }() // it is in memory
	for reader := bufio.NewReader(c); ; {
		p, err := packets.Read(reader, c.connect.ProtocolVersion, 1<<20)
		in.add(event{conn: c, at: time.Now(), packet: p, err: err})
		if err != nil {
			return
		}
	}
}

func (in *inbox) add(e event) {
	in.mu.Lock()
	in.events = append(in.events, e)
	in.mu.Unlock()
	syncx.Notify(in.arrived)
}

// take returns the new events. Of those at the same time, the ones of connections that were given
// up come first. The broker has written them first, but their readers run in any order.
func (in *inbox) take() []event {
	in.mu.Lock()
	defer in.mu.Unlock()
	events := in.events
	in.events = nil
	rank := func(e event) int {
		if e.drop != nil && in.dropsFirst || e.conn != nil && e.conn.givenUp {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(events, func(a, b event) int {
		return cmp.Or(a.at.Compare(b.at), rank(a)-rank(b))
	})
	return events
}

func (r *run) handle(e event) {
	if e.drop != nil {
		r.handleDrop(e)
		return
	}
	c := e.conn
	d, _ := e.packet.(*packets.Disconnect)
	isKicked := e.err != nil && !c.isV5() || d != nil && d.ReasonCode == packets.QuotaExceeded
	if c.hasExcess && isKicked && !c.givenUp {
		r.giveUp(c)
		r.graceEnds = r.model.ClosedForResending(c.client)
	}
	if r.options.TellsLoss && isKicked && c.accepted && !c.givenUp {
		r.check(r.model.CheckKick(c.client))
	}
	if e.err != nil {
		c.ended = true
		if !c.givenUp && !r.handleRefusal(e) {
			r.check(fmt.Errorf("connection ended: %s: %w", c.client, e.err))
		}
		return
	}
	r.log(e.at, "%s < %s", c.client, modeltest.Describe(e.packet))
	publish, isPublish := e.packet.(*packets.Publish)
	switch {
	case r.handleRefusal(e):
	case c.givenUp && isPublish:
		if c.isCutOff && publish.TopicName != "" {
			r.check(r.model.CheckRight(c.client, publish))
		}
		r.model.Unread(c.client, publish)
	case c.givenUp && e.packet.Type() == packets.TypePubRel:
		r.model.UnreadPubRel(c.client, e.packet.(*packets.PubRel))
	case c.givenUp:
	case e.packet.Type() == packets.TypePingResp:
		c.hasPingResp = true
	case !c.accepted:
		ack, ok := e.packet.(*packets.ConnAck)
		if !ok || ack.ReasonCode != packets.Success {
			r.check(fmt.Errorf("not accepted: %s", c.client))
		}
		c.accepted = true
		r.check(r.model.Connected(c.connect, ack))
	default:
		r.check(r.model.Got(c.client, e.packet))
		if isPublish && publish.QoS > 0 || e.packet.Type() == packets.TypePubRel {
			c.unanswered = append(c.unanswered, e.packet)
		}
	}
}

func (r *run) send(c *conn, p packets.Packet) {
	r.model.Sent(c.client, p)
	r.write(c, p)
}

// write is send without the model. It gives a CONNECT the client's login.
func (r *run) write(c *conn, p packets.Packet) {
	r.log(time.Now(), "%s > %s", c.client, modeltest.Describe(p))
	if connect, ok := p.(*packets.Connect); ok && r.options.Users {
		login := *connect
		_, login.ClientID = r.options.TenantOf(c.client)
		login.UserName = packets.Some(c.client)
		login.Password = []byte(r.passwords[c.client])
		p = &login
	}
	data, err := p.Append(nil, c.connect.ProtocolVersion)
	r.check(err)
	_, err = c.Write(data)
	if c.accepted || !c.mayBeRefused {
		r.check(err)
	}
}

// ask sends a packet, and waits for its answer.
func (r *run) ask(c *conn, p packets.Packet) {
	r.send(c, p)
	r.await("answer", c, func() bool { return !r.model.AwaitsAnswer(c.client) })
}

func (r *run) await(what string, c *conn, hasCome func() bool) {
	r.check(r.receiveUntil(patience, func() error {
		if hasCome() {
			return nil
		}
		return fmt.Errorf("missing %s: for %s", what, c.client)
	}))
}

func (r *run) awaitEnd(c *conn) { r.await("end of the connection", c, func() bool { return c.ended }) }

// giveUp makes a client ignore its connection from now on.
func (r *run) giveUp(c *conn) {
	c.givenUp = true
	delete(r.conns, c.client)
}

// publisherFor returns the client p in the tenant of a client.
func publisherFor(client string) string { return client[:strings.Index(client, ":")+1] + "p" }

// longExpiry is a Session Expiry Interval that outlasts each script.
const longExpiry = 3600

// connOf returns the connection of a step's client. A client that is offline resumes its session.
// The result is nil if the client is banned.
func (r *run) connOf(s step) *conn {
	if r.conns[s.Client] == nil {
		r.connect(step{Client: s.Client, Node: s.Node, Expiry: longExpiry})
		r.waitUntil(r.model.NextStepAt)
	}
	return r.conns[s.Client]
}

func optional[T uint16 | uint32](n int) packets.Optional[T] {
	return packets.Optional[T]{Value: T(max(n, 0)), Set: n != 0}
}

// dial opens a connection for the CONNECT of a step.
func (r *run) dial(s step, node int) *conn {
	p := &packets.Connect{
		ProtocolVersion: packets.Version(cmp.Or(s.Version, 5)), ClientID: s.Client, CleanStart: s.Clean,
	}
	if p.ProtocolVersion == packets.V31 && !r.model.IsCertain(s.Client) {
		p.ProtocolVersion = packets.V311
	}
	c := &conn{client: s.Client, node: node, connect: p, manual: s.Manual && !r.options.TellsLoss}
	if s.Topic != "" {
		m := r.newMessage(c, s)
		p.Will = &packets.Will{
			TopicName: s.Topic + "/" + s.Client, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
			Properties: m.Properties,
		}
	}
	if c.isV5() {
		p.Properties.SessionExpiryInterval = optional[uint32](s.Expiry)
		p.Properties.ReceiveMaximum = optional[uint16](s.Receive)
		p.Properties.TopicAliasMaximum = optional[uint16](s.Aliases)
		if s.Small {
			p.Properties.MaximumPacketSize = packets.Some[uint32](200)
		}
		if p.Will != nil {
			p.Will.Properties.WillDelayInterval = optional[uint32](s.Delay)
		}
	}
	var err error
	c.Conn, err = r.system.dial(c.node)
	r.check(err)
	r.t.Cleanup(func() { _ = c.Close() })
	go r.inbox.readFrom(c)
	return c
}

func (r *run) connect(s step) {
	node := r.system.serving(s.Node)
	if r.model.Rights(s.Client).Banned {
		r.attempt(s, node, func() {})
		return
	}
	c := r.dial(s, node)
	old := r.conns[c.client]
	if old != nil {
		r.giveUp(old)
	}
	r.conns[c.client] = c
	r.send(c, c.connect)
	if publisher := r.conns[publisherFor(c.client)]; publisher != nil && publisher != c {
		for i := range s.During {
			m := r.newMessage(publisher, step{QoS: 1 + i%2})
			m.TopicName = "t/0"
			m.PacketID = r.freeID(publisher)
			if !r.offer(publisher, m, step{}) {
				break
			}
			if m.QoS == 2 {
				r.ask(publisher, &packets.PubRel{PacketID: m.PacketID})
			}
		}
	}
	r.await("CONNACK", c, func() bool { return c.accepted })
	if old != nil {
		r.awaitEnd(old) // [MQTT-3.1.4-3]
	}
}

func (r *run) disconnect(c *conn, s step) {
	p := new(packets.Disconnect)
	if c.isV5() && r.model.Expiry(c.client) > 0 { // section 3.14.2.2.2
		p.Properties.SessionExpiryInterval = optional[uint32](s.Expiry)
	}
	if c.isV5() && s.Refuse {
		p.ReasonCode = packets.DisconnectWithWillMessage
	}
	r.giveUp(c)
	r.send(c, p)
	r.awaitEnd(c)
}

// requestID is the Packet Identifier of SUBSCRIBE and UNSUBSCRIBE. Messages have lower ones.
const requestID = 1000

func (r *run) subscribe(c *conn, s step) {
	p := &packets.Subscribe{PacketID: requestID}
	for filter := range strings.SplitSeq(s.Topic, ",") {
		sub := packets.Subscription{TopicFilter: filter, QoS: packets.QoS(s.QoS)}
		if c.isV5() {
			sub.NoLocal = s.NoLocal
			sub.RetainAsPublished = s.AsPublished
			sub.RetainHandling = byte(s.Handling)
		}
		p.Subscriptions = append(p.Subscriptions, sub)
	}
	if c.isV5() && s.ID > 0 {
		p.Properties.SubscriptionIdentifiers = []uint32{uint32(s.ID)}
	}
	r.ask(c, p)
}

func (r *run) unsubscribe(c *conn, s step) {
	r.ask(c, &packets.Unsubscribe{PacketID: requestID, TopicFilters: strings.Split(s.Topic, ",")})
}

func (r *run) newMessage(c *conn, s step) *packets.Publish {
	r.messages++
	p := &packets.Publish{QoS: packets.QoS(s.QoS), Retain: s.Retain}
	if !s.Empty {
		p.Payload = fmt.Appendf(nil, "m%d%s", r.messages, strings.Repeat(".", s.Size))
	}
	if c.isV5() && s.Properties {
		p.Properties = packets.Properties{
			PayloadFormatIndicator: packets.Some[byte](1),
			ContentType:            packets.Some("text"),
			ResponseTopic:          packets.Some("reply"),
			CorrelationData:        []byte{0, byte(r.messages)},
			UserProperties:         []packets.UserProperty{{Key: "k", Value: "2"}, {Key: "k", Value: "1"}},
		}
	}
	if c.isV5() {
		p.Properties.MessageExpiryInterval = optional[uint32](s.Lifetime)
	}
	return p
}

// freeID returns the lowest identifier that is free, so that each is used again as soon as possible.
func (r *run) freeID(c *conn) uint16 {
	id := uint16(1)
	for r.model.IsUnreleased(c.client, id) {
		id++
	}
	return id
}

func (r *run) publish(c *conn, s step) {
	for i := range s.More + 1 {
		r.waitUntil(r.model.NextStepAt)
		p := r.newMessage(c, s)
		p.TopicName = strings.ReplaceAll(s.Topic, "*", fmt.Sprint(i))
		if p.QoS > 0 {
			p.PacketID = r.freeID(c)
		}
		isLast := i == s.More
		if isLast && p.QoS == 2 && s.Fault != "" {
			c = r.interrupt(c, p, s)
		}
		accepted := r.offer(c, p, s)
		switch {
		case c.givenUp: // its message was held
			return
		case !accepted || p.QoS < 2:
		case isLast && s.Open:
			r.unreleased[exchange{c.client, p.PacketID}] = p
		default:
			r.ask(c, &packets.PubRel{PacketID: p.PacketID})
		}
	}
}

// interrupt sends a PUBLISH, lets a fault hit the client's node, and returns its next connection.
func (r *run) interrupt(c *conn, p *packets.Publish, s step) *conn {
	r.heal()
	r.waitUntil(r.model.NextFaultAt)
	p.Properties.MessageExpiryInterval = packets.Optional[uint32]{} // it could count from either PUBLISH
	r.send(c, p)
	time.Sleep(time.Duration(s.Millis) * r.latency)
	r.read()
	r.fail(step{Do: s.Fault, Node: c.node})
	r.receive()
	p.Dup = s.Dup
	r.connect(step{Client: c.client, Node: s.Node, Expiry: longExpiry})
	return r.conns[c.client]
}

// exchange identifies a QoS 2 message of a client.
type exchange struct {
	client string
	id     uint16
}

// release completes the client's open exchanges. The step "repeat" first sends each PUBLISH again.
func (r *run) release(c *conn, s step) {
	for id := range uint16(requestID) {
		isFormer := r.model.MayRepeat(c.client, id)
		if !r.model.IsUnreleased(c.client, id) && !isFormer {
			continue
		}
		if s.Do == "repeat" {
			p := r.unreleased[exchange{c.client, id}]
			p.Dup = s.Dup || isFormer
			r.ask(c, p)
		}
		r.ask(c, &packets.PubRel{PacketID: id})
	}
}

// acknowledge answers the oldest packet that needs an answer.
func (r *run) acknowledge(c *conn, refuse bool) {
	code := packets.Success
	if refuse && c.isV5() {
		code = packets.UnspecifiedError
	}
	oldest := c.unanswered[0]
	c.unanswered = c.unanswered[1:]
	switch p := oldest.(type) {
	case *packets.PubRel:
		r.send(c, &packets.PubComp{PacketID: p.PacketID})
	case *packets.Publish:
		if p.QoS == 1 {
			r.send(c, &packets.PubAck{PacketID: p.PacketID, ReasonCode: code})
		} else {
			r.send(c, &packets.PubRec{PacketID: p.PacketID, ReasonCode: code})
		}
	}
}
