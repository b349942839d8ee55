package modeltest_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing/synctest"
	"time"

	"github.com/shoalmq/shoal/internal/tests/modeltest"
	"github.com/shoalmq/shoal/packets"
)

// reader is a client of MQTT 5 with a persistent session, which reads the stream.
type reader struct {
	model                      *modeltest.Reader
	name, tenant, id, password string
	denied                     string // a filter, historyRight or ""

	conn         *conn // nil while it is away
	answer       packets.Packet
	unanswered   []unanswered
	subscription packets.Subscription // to the stream
	// mayBeForgotten is set if the broker need not have its session.
	mayBeForgotten bool
	overlaps       bool // it has subscribed to the topics of the stream too
}

// unanswered is a message that waits for its PUBACK. place is nil unless it is from the stream.
type unanswered struct {
	id    uint16
	place *modeltest.Place
}

// smallPacket is a Maximum Packet Size that only messages without a Size fit.
const smallPacket = 400

func (r *streamRun) newReader(name string) *reader {
	tenant, id := modeltest.Options{Users: r.setUp.Users}.TenantOf(name)
	return &reader{model: r.model.NewReader(name, tenant), name: name, tenant: tenant, id: id, mayBeForgotten: true}
}

// giveUp makes a reader ignore its connection from now on.
func (rd *reader) giveUp() {
	rd.conn.givenUp = true
	rd.conn = nil
	rd.unanswered = nil
}

func (r *streamRun) write(c *conn, p packets.Packet) {
	if p.Type() != packets.TypeConnect { // the step says enough
		r.log(time.Now(), "%s > %s", c.client, modeltest.Describe(p))
	}
	data, err := p.Append(nil, packets.V5)
	r.check(err)
	_, err = c.Write(data)
	r.check(err)
}

// ask sends a packet, and returns its answer.
func (r *streamRun) ask(rd *reader, p packets.Packet) packets.Packet {
	rd.answer = nil
	r.write(rd.conn, p)
	r.check(r.receiveUntil(patience, func() error {
		if rd.answer == nil {
			return fmt.Errorf("missing answer: for %s", rd.name)
		}
		return nil
	}))
	return rd.answer
}

// read connects a reader. It goes on with its subscription, or makes the one of the step if it has none.
func (r *streamRun) read(rd *reader, s step) {
	r.receive()
	if rd.conn != nil {
		rd.giveUp()
	}
	if s.Clean {
		rd.model.Unsubscribe()
	}
	if !r.connect(rd, s) {
		if !s.Clean && !rd.mayBeForgotten {
			r.check(fmt.Errorf("session lost: %s", rd.name))
		}
		rd.model.Unsubscribe()
		if !s.Clean && r.mayHaveHoles { // a session that tells of a loss keeps its subscriptions
			rd.giveUp()
			s.Clean = true
			r.connect(rd, s)
		}
	}
	rd.mayBeForgotten = false
	if s.Overlap { // its messages fill the queue, and are not judged
		rd.overlaps = true
		overlapping := packets.Subscription{TopicFilter: "t/#", QoS: 1}
		r.ask(rd, &packets.Subscribe{PacketID: requestID, Subscriptions: []packets.Subscription{overlapping}})
	}
	switch {
	case !rd.model.IsSubscribed():
		filter := "$stream/s/" + s.Topic
		if start := rd.model.Subscribe(s.Topic, s.Start, time.Now()); start != "" {
			filter = "$stream/s/" + start + "/" + s.Topic
		}
		rd.subscription = packets.Subscription{TopicFilter: filter, QoS: packets.QoS(s.QoS)}
		if r.subscribe(rd) {
			rd.model.Subscribed(time.Now())
		} else {
			rd.model.Unsubscribe()
		}
	case s.Dup && rd.denied != historyRight:
		r.subscribe(rd)
	}
}

// connect reports whether the session is present.
func (r *streamRun) connect(rd *reader, s step) bool {
	p := &packets.Connect{ProtocolVersion: packets.V5, ClientID: rd.id, CleanStart: s.Clean}
	p.Properties.SessionExpiryInterval = packets.Some[uint32](longExpiry)
	p.Properties.ReceiveMaximum = optional[uint16](s.Receive)
	if s.Small {
		p.Properties.MaximumPacketSize = packets.Some[uint32](smallPacket)
	}
	if r.setUp.Users {
		p.UserName = packets.Some(rd.name)
		p.Password = []byte(rd.password)
	}
	c := &conn{client: rd.name, node: s.Node, connect: p, manual: s.Manual}
	var err error
	c.Conn, err = r.system.dial(c.node)
	r.check(err)
	r.t.Cleanup(func() { _ = c.Close() })
	go r.inbox.readFrom(c)
	rd.conn = c
	rd.model.Connect(s.Small)
	if rd.model.IsSubscribed() && rd.subscription.QoS == 0 {
		rd.model.SpareAll() // they may have gone to a connection that had failed
	}
	ack, ok := r.ask(rd, p).(*packets.ConnAck)
	if !ok || ack.ReasonCode != packets.Success {
		r.check(fmt.Errorf("not accepted: %s", rd.name))
	}
	return ack.SessionPresent
}

// subscribe sends the reader's subscription, and reports whether it is granted.
func (r *streamRun) subscribe(rd *reader) bool {
	p := &packets.Subscribe{PacketID: requestID, Subscriptions: []packets.Subscription{rd.subscription}}
	ack, ok := r.ask(rd, p).(*packets.SubAck)
	isGranted := ok && !ack.ReasonCodes[0].IsError()
	// A reader that may read none of the topics that it asks for may be refused too.
	mayBeRefused := strings.HasSuffix(rd.subscription.TopicFilter, "/"+rd.denied) || rd.denied == "t/#"
	if isGranted == (rd.denied == historyRight) && !mayBeRefused {
		r.check(fmt.Errorf("wrong SUBACK: for %s", rd.name))
	}
	return isGranted
}

// leave ends the connection of a reader, if it has one.
func (r *streamRun) leave(rd *reader, sendsDisconnect bool) {
	r.receive()
	c := rd.conn
	if c == nil {
		return
	}
	rd.giveUp()
	rd.model.Disconnect()
	if sendsDisconnect {
		r.write(c, new(packets.Disconnect))
	}
	_ = c.Close() // it is in memory
	r.sleep(50 * time.Millisecond)
}

func (r *streamRun) acknowledgeSome(rd *reader, n int) {
	for r.receive(); n > 0 && len(rd.unanswered) > 0; n-- {
		r.acknowledge(rd)
		r.receive()
	}
}

// acknowledge answers the oldest message.
func (r *streamRun) acknowledge(rd *reader) {
	oldest := rd.unanswered[0]
	rd.unanswered = rd.unanswered[1:]
	if oldest.place != nil {
		rd.model.Acknowledge(*oldest.place)
	}
	r.write(rd.conn, &packets.PubAck{PacketID: oldest.id})
}

// handleEvents judges what has arrived, and answers nothing.
func (r *streamRun) handleEvents() {
	synctest.Wait()
	for _, e := range r.inbox.take() {
		if e.handled != nil {
			r.judge(r.handler, r.tenantOf(r.setUp.Client), *e.handled, e.at)
		}
		if e.conn == nil || e.conn.givenUp {
			continue
		}
		rd := r.readers[e.conn.client]
		d, _ := e.packet.(*packets.Disconnect)
		if r.mayHaveHoles && d != nil && d.ReasonCode == packets.QuotaExceeded {
			r.check(modeltest.ErrUnknowable) // the reader is told of a loss among its other messages
		}
		if e.err != nil {
			r.check(fmt.Errorf("connection ended: %s: %w", rd.name, e.err))
		}
		if p, ok := e.packet.(*packets.Publish); ok {
			r.handlePublish(rd, p, e.at)
		} else {
			r.log(e.at, "%s < %s", rd.name, modeltest.Describe(e.packet))
			rd.answer = e.packet
		}
	}
}

func (r *streamRun) handlePublish(rd *reader, p *packets.Publish, at time.Time) {
	var position uint64
	for _, property := range p.Properties.UserProperties {
		if property.Key == "stream-position" {
			var err error
			position, err = strconv.ParseUint(property.Value, 10, 64)
			r.check(err)
		}
	}
	r.log(at, "%s < %s %s id=%d dup=%t position=%d", rd.name, p.TopicName,
		strings.TrimRight(string(p.Payload), "."), p.PacketID, p.Dup, position)
	var place modeltest.Place
	var err error
	switch {
	case p.TopicName == "$stream/s/$gap":
		place, err = rd.model.GotGap(at)
	case position != 0:
		place, err = rd.model.Got(modeltest.Delivery{
			Number: r.numberOf(rd.tenant, p.Payload), Topic: p.TopicName, Position: position, IsDup: p.Dup, At: at,
		})
	default:
		rd.unanswered = append(rd.unanswered, unanswered{id: p.PacketID})
		return
	}
	r.check(err)
	if p.QoS == 0 {
		rd.model.Acknowledge(place)
	} else {
		rd.unanswered = append(rd.unanswered, unanswered{p.PacketID, &place})
	}
}

// receive handles packets until the broker and the readers have nothing more to do at this moment.
func (r *streamRun) receive() {
	for busy := true; busy; {
		r.handleEvents()
		busy = false
		for _, rd := range r.readers {
			for len(rd.unanswered) > 0 && !rd.conn.manual {
				r.acknowledge(rd)
				busy = true
			}
		}
	}
}

// due returns an error while a reader that could take a message lacks one.
func (r *streamRun) due() error {
	for _, client := range slices.Sorted(maps.Keys(r.readers)) {
		rd := r.readers[client]
		if rd.conn == nil || len(rd.unanswered) > 0 {
			continue
		}
		if err := rd.model.Due(time.Now()); err != nil {
			return err
		}
	}
	if r.handler != nil {
		return r.handler.Due(time.Now())
	}
	return nil
}

func (r *streamRun) receiveUntil(limit time.Duration, pending func() error) error {
	return r.inbox.receiveUntil(limit, r.receive, pending)
}

func (r *streamRun) sleep(d time.Duration) {
	_ = r.receiveUntil(d, func() error { return errSleeping })
}
