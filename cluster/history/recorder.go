package history

import (
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Recorder records a history in memory. Its methods never block, and may be called on any
// goroutine.
type Recorder struct {
	began time.Time

	mu     sync.Mutex
	events History
	conns  int
}

// NewRecorder returns a Recorder for a new history.
func NewRecorder() *Recorder { return &Recorder{began: time.Now()} }

// Record adds an event and sets its time.
func (r *Recorder) Record(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.At = time.Since(r.began)
	r.events = append(r.events, e)
}

// Fault records that a fault is about to be caused. fault is its name in one word, and detail is
// text for the reader.
func (r *Recorder) Fault(fault, node, detail string) {
	r.Record(Event{Kind: Fault, Fault: fault, Node: node, Reason: detail})
}

// Calm records that there is no fault any more and that all nodes serve clients.
func (r *Recorder) Calm() { r.Record(Event{Kind: Calm}) }

// Quiet records that no earlier message can still arrive anywhere.
func (r *Recorder) Quiet() { r.Record(Event{Kind: Quiet}) }

// History returns the events that were recorded so far.
func (r *Recorder) History() History {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.events)
}

// Conn returns a recorder for a new connection of a client to a node. For the client of a tenant,
// clientID starts with the tenant's prefix, and the recorder puts that before its topics too.
func (r *Recorder) Conn(clientID, node string) *ConnRecorder {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns++
	return &ConnRecorder{r: r, base: Event{Client: clientID, Conn: r.conns, Node: node}}
}

// ConnRecorder records one connection of a client.
type ConnRecorder struct {
	r    *Recorder
	base Event

	mu     sync.Mutex
	closed bool
}

// Sent records a packet. Call it before the packet is written.
func (c *ConnRecorder) Sent(p packets.Packet) {
	e := c.base
	if sent(&e, p) {
		e.addTenant()
		c.r.Record(e)
	}
}

// Received records a packet. Call it after the packet was read.
func (c *ConnRecorder) Received(p packets.Packet) {
	e := c.base
	if received(&e, p) {
		e.addTenant()
		c.r.Record(e)
	}
}

// Closed records the end of the connection. Call it with ByClient before the client closes the
// connection, or with ByPeer when the client finds it closed. Only the first call counts.
func (c *ConnRecorder) Closed(by, reason string) {
	c.mu.Lock()
	first := !c.closed
	c.closed = true
	c.mu.Unlock()
	if first {
		e := c.base
		e.Kind = Closed
		e.By = by
		e.Reason = reason
		c.r.Record(e)
	}
}

// Drained records that everything which the connection should receive had time to arrive.
func (c *ConnRecorder) Drained() {
	e := c.base
	e.Kind = Drained
	c.r.Record(e)
}

// Answered records that everything which was accepted before the client's last request had time to
// arrive, because the request was answered.
func (c *ConnRecorder) Answered() {
	e := c.base
	e.Kind = Drained
	e.Asked = true
	c.r.Record(e)
}

// sent returns the event for a packet from a client, and false if no rule needs it.
func sent(e *Event, p packets.Packet) bool {
	switch p := p.(type) {
	case *packets.Connect:
		expiry := p.Properties.SessionExpiryInterval.Or(0)
		if p.ProtocolVersion != packets.V5 && !p.CleanStart {
			expiry = 1<<32 - 1
		}
		e.Kind = Connect
		e.CleanStart = p.CleanStart
		e.SessionExpiry = &expiry
		if w := p.Will; w != nil {
			name, _ := ParsePayload(w.Payload)
			e.Will = &Will{
				Topic: w.TopicName, QoS: int(w.QoS), Retain: w.Retain, Message: name,
				Empty: len(w.Payload) == 0,
				Delay: w.Properties.WillDelayInterval.Or(0),
			}
		}
	case *packets.Subscribe:
		e.Kind = Subscribe
		e.PacketID = p.PacketID
		for _, s := range p.Subscriptions {
			e.Subscriptions = append(e.Subscriptions, Subscription{
				TopicFilter: s.TopicFilter, QoS: int(s.QoS), NoLocal: s.NoLocal,
				RetainAsPublished: s.RetainAsPublished,
				RetainHandling:    int(s.RetainHandling),
			})
		}
	case *packets.Unsubscribe:
		e.Kind = Unsubscribe
		e.PacketID = p.PacketID
		for _, f := range p.TopicFilters {
			e.Subscriptions = append(e.Subscriptions, Subscription{TopicFilter: f})
		}
	case *packets.Publish:
		e.Kind = Publish
		publish(e, p)
	case *packets.PubRel:
		e.Kind = PubRel
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PubAck:
		e.Kind = Acknowledge
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PubRec:
		e.Kind = Acknowledge
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PubComp:
		e.Kind = Complete
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PingReq:
		e.Kind = Ping
	case *packets.Disconnect:
		e.Kind = Disconnect
		e.Code = int(p.ReasonCode)
		e.SessionExpiry = pointer(p.Properties.SessionExpiryInterval)
	default:
		return false
	}
	return true
}

// received returns the event for a packet to a client, and false if no rule needs it.
func received(e *Event, p packets.Packet) bool {
	switch p := p.(type) {
	case *packets.ConnAck:
		e.Kind = ConnAck
		e.Code = int(p.ReasonCode)
		e.SessionPresent = p.SessionPresent
		e.SessionExpiry = pointer(p.Properties.SessionExpiryInterval)
	case *packets.SubAck:
		e.Kind = SubAck
		e.PacketID = p.PacketID
		e.Codes = codes(p.ReasonCodes)
	case *packets.UnsubAck:
		e.Kind = UnsubAck
		e.PacketID = p.PacketID
		e.Codes = codes(p.ReasonCodes)
	case *packets.PubAck:
		e.Kind = PubAck
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PubRec:
		e.Kind = PubRec
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PubComp:
		e.Kind = PubComp
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.PubRel:
		e.Kind = Release
		e.PacketID = p.PacketID
		e.Code = int(p.ReasonCode)
	case *packets.Publish:
		e.Kind = Deliver
		publish(e, p)
	case *packets.PingResp:
		e.Kind = Pong
	case *packets.Disconnect:
		e.Kind = Disconnected
		e.Code = int(p.ReasonCode)
		e.Reason = p.Properties.ReasonString.Or("")
	default:
		return false
	}
	return true
}

func publish(e *Event, p *packets.Publish) {
	e.Topic = p.TopicName
	e.QoS = int(p.QoS)
	e.Dup = p.Dup
	e.Retain = p.Retain
	e.PacketID = p.PacketID
	e.Expires = p.Properties.MessageExpiryInterval.Set
	e.Bytes = len(p.Payload)
	e.Empty = len(p.Payload) == 0
	if !e.Empty {
		e.Message, e.Corrupt = ParsePayload(p.Payload)
	}
}

func pointer(o packets.Optional[uint32]) *uint32 {
	if v, ok := o.Get(); ok {
		return &v
	}
	return nil
}

func codes(list []packets.ReasonCode) []int {
	all := make([]int, len(list))
	for i, c := range list {
		all[i] = int(c)
	}
	return all
}
