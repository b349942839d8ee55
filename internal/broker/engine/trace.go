package engine

import (
	"net/netip"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file has the points at which a trace sees the engine. Those on the path of a message are
// small enough to be inlined, so that they cost one atomic load while no trace is running.

// Tracer returns the traces in which this node takes part.
func (b *Broker) Tracer() *monitor.Tracer { return &b.tracer }

// ClientsIn returns the ClientIDs of the clients in a network that are connected to this node.
func (b *Broker) ClientsIn(network netip.Prefix) (ids []string) {
	for _, c := range b.conns.all() {
		if who := c.who.Load(); who != nil && ipnet.Contains(network, ipnet.Of(c.remote)) {
			ids = append(ids, who.clientID)
		}
	}
	return ids
}

func (c *Conn) traced() monitor.TraceConn {
	return monitor.TraceConn{
		ClientID: c.clientID, Remote: c.remote, Version: c.version, Mount: c.mount,
	}
}

// traceIn is called on the connection's goroutine for each packet after CONNECT.
func (c *Conn) traceIn(h packets.FixedHeader, body []byte) {
	if c.b.tracer.On() {
		c.tracePacket(h, body)
	}
}

func (c *Conn) tracePacket(h packets.FixedHeader, body []byte) {
	c.b.tracer.PacketIn(c.traced(), c.readExtras().aliases, h, body)
}

// sending counts and traces the packets that are about to be written. The caller holds c.mu.
func (c *Conn) sending(batch *outbox.Batch) {
	c.traffic.Sent(&batch.Traffic)
	if c.b.tracer.On() {
		c.b.tracer.PacketsOut(c.traced(), batch.Bytes)
	}
}

func (c *Conn) traceConnect(p *packets.Connect) {
	if c.b.tracer.On() {
		c.b.tracer.Connect(c.traced(), p)
	}
}

func (c *Conn) traceEnd(end *connEnd) {
	if !c.b.tracer.On() {
		return
	}
	text := "the connection has ended: "
	if !c.established {
		text = "the connection was not accepted: "
	}
	c.b.tracer.AddOfConn(c.traced(), &monitor.TraceEvent{
		Kind: monitor.TraceClosed, ReasonCode: end.code, Text: text + end.String(),
	})
}

// event describes the message that is being routed.
func (r *Routed) event(kind string) monitor.TraceEvent {
	p := r.packet
	return monitor.TraceEvent{
		Kind: kind, Publisher: r.publisher, Topic: p.TopicName, QoS: r.QoS(), Retain: p.Retain,
		Size: len(p.Payload), Payload: p.Payload,
	}
}

// traceRouted is called when a message of this node has been routed.
func (b *Broker) traceRouted(r *Routed, matched bool) {
	if b.tracer.On() {
		b.addRouted(r, matched)
	}
}

func (b *Broker) addRouted(r *Routed, matched bool) {
	e := r.event(monitor.TraceRouted)
	e.ClientID = r.publisher
	if !matched {
		e.Reason = monitor.NoSubscribers
	}
	b.tracer.Add(&e)
}

// TraceHop is called for a message that is sent to another node (monitor.TraceForwarded), or has
// come from one (monitor.TraceReceived).
func (b *Broker) TraceHop(kind string, r *Routed, peer string) {
	if b.tracer.On() {
		b.addHop(kind, r, peer)
	}
}

func (b *Broker) addHop(kind string, r *Routed, peer string) {
	e := r.event(kind)
	e.Peer = peer
	b.tracer.Add(&e)
}

// traceDelivery is called after the routed message was offered to a subscription.
func (b *Broker) traceDelivery(batch *Batch, sub *Subscription, qos packets.QoS, taken bool) {
	if b.tracer.On() {
		b.addDelivery(batch, sub, qos, taken)
	}
}

func (b *Broker) addDelivery(batch *Batch, sub *Subscription, qos packets.QoS, taken bool) {
	r := &batch.routed
	e := r.event(monitor.TraceDelivered)
	e.ClientID = sub.owner()
	e.TopicFilter = sub.filter
	e.QoS = qos
	if !b.tracer.Wants(&e) {
		return
	}
	switch {
	case taken && !sub.connected():
		e.Text = "queued, because the client is not connected"
	case taken:
	case sub.s == nil:
		e.Reason = string(metrics.DropQueueFull)
	case sub.excludes(r.publisher):
		e.Reason = "no_local"
	case sub.s.LeavesOut(sub.filter, e.Topic):
		e.Reason = "no_matching_filter"
	case qos == 0 && !sub.connected():
		e.Reason = string(metrics.DropOffline)
	case sub.denies(r.forRights()):
		e.Reason = "subscribe_denied"
	case sub.shared:
		e.Reason = string(batch.dropReason)
	default:
		e.Reason = sub.s.history.Load().DroppedSince(e.Topic, batch.now)
	}
	if !taken {
		e.Kind = monitor.TraceSkipped
	}
	b.tracer.Add(&e)
}

func (s *Session) traceAcknowledged(e *core.Entry) {
	m := e.Msg
	s.b.tracer.Add(&monitor.TraceEvent{
		Kind: monitor.TraceAcknowledged, ClientID: s.clientID, Publisher: m.Publisher,
		PacketID: e.PacketID, Topic: m.TopicName, TopicFilter: e.Share, QoS: e.QoS,
		Size: len(m.Payload),
	})
}

func (s *Session) traceRefusal(r *monitor.RefusedSubscription) {
	if s.b.tracer.On() {
		s.b.tracer.Add(&monitor.TraceEvent{
			Kind: monitor.TraceRefused, ClientID: s.clientID, TopicFilter: r.TopicFilter,
			ReasonCode: r.ReasonCode, Text: r.Reason,
		})
	}
}
