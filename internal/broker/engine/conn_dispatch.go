package engine

import (
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// handle handles one packet after CONNECT.
func (c *Conn) handle(batch *Batch, h packets.FixedHeader, body []byte) *connEnd {
	if c.readExtras().toldLoss {
		c.confirmLoss()
	}
	if len(c.subscribing.all()) > 0 && h.Type != packets.TypeSubscribe &&
		h.Type != packets.TypeUnsubscribe {
		if end := c.finishSubscribes(batch); end != nil {
			return end
		}
	}
	switch h.Type {
	case packets.TypePublish, packets.TypeSubscribe, packets.TypeUnsubscribe:
		batch.needsRoom = true
	}
	if h.Type == packets.TypePublish {
		return c.handlePublish(batch, h, body)
	}
	if h.Type != packets.TypePubAck {
		batch.endRun() // answers leave in the order of the packets
	}
	if len(body) == 2 && h.Type >= packets.TypePubAck && h.Type <= packets.TypePubComp {
		if id := uint16(body[0])<<8 | uint16(body[1]); id != 0 {
			c.handleAck(batch, h.Type, id, packets.Success) // the usual form, without properties
			return nil
		}
	}
	p, err := c.decode(h, body)
	if err != nil {
		return c.protocolEnd(err)
	}
	switch p := p.(type) {
	case *packets.PubAck:
		c.handleAck(batch, h.Type, p.PacketID, p.ReasonCode)
	case *packets.PubRec:
		c.handleAck(batch, h.Type, p.PacketID, p.ReasonCode)
	case *packets.PubRel:
		c.handleAck(batch, h.Type, p.PacketID, p.ReasonCode)
	case *packets.PubComp:
		c.handleAck(batch, h.Type, p.PacketID, p.ReasonCode)
	case *packets.Subscribe:
		c.mayBlock()
		if end := c.handleSubscribe(p); end != nil {
			return end
		}
		batch.noteUnanswered(c.subscribing.all())
	case *packets.Unsubscribe:
		c.mayBlock()
		return c.handleUnsubscribe(batch, p)
	case *packets.PingReq:
		return c.handlePing(batch)
	case *packets.Disconnect:
		return c.handleDisconnect(batch, p)
	case *packets.Auth:
		c.mayBlock()
		return c.handleAuth(batch, p)
	default:
		return c.protocolEnd(unexpected(h.Type))
	}
	return nil
}

// handlePing answers a PINGREQ [MQTT-3.12.4-1]. If this node has no lease, it closes the
// connection instead, because the client should connect to another node.
func (c *Conn) handlePing(batch *Batch) *connEnd {
	if !c.b.serving() && !c.awaitServing(batch) {
		return c.endFor(new(c.b.cluster.redirectReason("this node has no contact with the majority of its cluster")))
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if c.s.conn != c { // the client has connected again
		return &connEnd{code: packets.SessionTakenOver, err: errConnClosed}
	}
	c.s.sendQueuedNow(batch.nano) // PINGRESP follows the messages that have already arrived
	c.mu.Lock()
	c.out.Append(pingResp[:])
	c.mu.Unlock()
	batch.markDirty(c)
	return nil
}

var pingResp = [2]byte{byte(packets.TypePingResp) << 4, 0}

// handleAck handles PUBACK, PUBREC, PUBREL and PUBCOMP.
func (c *Conn) handleAck(batch *Batch, t packets.Type, id uint16, code packets.ReasonCode) {
	switch t {
	case packets.TypePubAck:
		c.s.acknowledged(batch, func() {
			c.s.queue.PubAck(id, code)
			c.handleFollowingPubAcks()
		})
	case packets.TypePubRec:
		c.handlePubRec(batch, id, code)
	case packets.TypePubRel:
		c.handlePubRel(batch, id)
	case packets.TypePubComp:
		c.s.acknowledged(batch, func() { c.s.queue.PubComp(id) })
	}
	c.observeAcknowledged(batch)
}

// maxFollowingPubAcks limits the time for which publishers wait for the session's lock.
const maxFollowingPubAcks = 256

// handleFollowingPubAcks handles the short PUBACKs that come next in the reader's buffer, unless
// somebody observes them. That saves taking the session's lock for each. The caller holds it.
func (c *Conn) handleFollowingPubAcks() {
	if len(c.b.hooks.Acknowledged) > 0 || c.b.tracer.On() {
		return
	}
	for range maxFollowingPubAcks {
		id := c.rd.NextPubAck()
		if id == 0 {
			return
		}
		c.s.queue.PubAck(id, packets.Success)
	}
}

// decode decodes all packets except for PUBLISH and the short form of acknowledgements.
func (c *Conn) decode(h packets.FixedHeader, body []byte) (packets.Packet, error) {
	switch h.Type {
	case packets.TypeConnect:
		return nil, &packets.Error{
			Code: packets.ProtocolError, Packet: h.Type, Field: "Packet Type",
			Problem: "a second CONNECT", Clause: "MQTT-3.1.0-2",
		}
	case packets.TypePubAck, packets.TypePubRec, packets.TypePubRel, packets.TypePubComp,
		packets.TypeSubscribe,
		packets.TypeUnsubscribe, packets.TypePingReq, packets.TypeDisconnect, packets.TypeAuth:
	default:
		return nil, unexpected(h.Type)
	}
	p := packets.New(h.Type)
	if err := p.Decode(h, body, c.version); err != nil {
		return nil, err
	}
	return p, nil
}

func unexpected(t packets.Type) error {
	return &packets.Error{
		Code: packets.ProtocolError, Packet: t, Field: "Packet Type",
		Problem: "must not be sent by this client at this point",
		Clause:  "MQTT-4.13.1-1",
	}
}

// acknowledged runs fn, which handles an acknowledgement from the client, and sends the next
// messages if there is room now.
func (s *Session) acknowledged(batch *Batch, fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.serves(batch.conn) {
		return // another connection or node has the session, so nothing is acknowledged here
	}
	s.sendQueuedSoon(batch) // first, for queueChanged
	fn()
}

// handlePubRel handles the PUBREL for a QoS 2 message from the client [MQTT-4.3.3-11].
func (c *Conn) handlePubRel(batch *Batch, id uint16) {
	s := c.s
	batch.endRun()
	if x := c.earlierExchanges(); x != nil {
		x.Use(id)
	}
	s.mu.Lock()
	if !s.serves(c) {
		s.mu.Unlock()
		return
	}
	slot := AckSlot{ID: id, Type: packets.TypePubComp}
	switch wasFormer := c.takeFormerID(id); {
	case s.queue.Release(id):
		s.queue.Finish()
	case wasFormer: // confirmLoss has released it
	case s.isPersistent():
		c.b.journal.ReleasedAgain(s, id)
		slot.code = packets.PacketIdentifierNotFound
	default:
		slot.code = packets.PacketIdentifierNotFound
	}
	if c.version < packets.V5 {
		slot.code = packets.Success // there is no reason code
	}
	if !s.isPersistent() {
		c.queueAck(slot)
		s.mu.Unlock()
		batch.markDirty(c)
		return
	}
	// After PUBCOMP, the client may use the identifier for another message. So the journal must
	// have released it before, also if it was released by an earlier PUBREL. DurabilityMemory makes
	// no difference: otherwise a message from after a crash could be mistaken for an earlier one.
	slot.Pending = new(ackResult)
	c.queueAck(slot)
	a := ack.NewPending(nil)
	c.b.journalOf(s.clientID).AwaitDespiteFailure(a, max(c.durability, ack.DurabilityQuorum))
	s.mu.Unlock()
	a.Then(func(code packets.ReasonCode) {
		s.mu.Lock()
		valid := s.isValid()
		s.mu.Unlock()
		// In a cluster, the next owner node does not know that the identifier is free if the
		// session has left this node. Otherwise the journal tries again.
		if valid && (!code.IsError() || c.b.cluster != nil) {
			s.resolve(slot, packets.Success)
		}
	})
}

// handleDisconnect handles the client's DISCONNECT.
func (c *Conn) handleDisconnect(batch *Batch, p *packets.Disconnect) *connEnd {
	if v, ok := p.Properties.SessionExpiryInterval.Get(); ok {
		c.s.mu.Lock()
		if c.s.expiry == 0 && v != 0 {
			c.s.mu.Unlock()
			return c.protocolEnd(&packets.Error{
				Code: packets.ProtocolError, Packet: packets.TypeDisconnect,
				Field:   "Session Expiry Interval",
				Problem: "must not be set when it was 0 in CONNECT", Clause: "section 3.14.2.2.2",
			})
		}
		v = min(v, c.limits.SessionExpiryMaximum)
		longer := c.s.conn == c && v > c.s.expiry
		if c.s.conn == c {
			c.s.expiry = v
		}
		if longer {
			c.s.LogMeta()
		}
		c.s.mu.Unlock()
		if longer { // a client that waits until the broker closes the connection can rely on it
			batch.Flush()
			ctx, cancel := c.contextUntil(time.Now().Add(time.Second))
			defer cancel()
			_ = c.s.flushJournal(ctx, c.durability) // a store that fails gets the change later
		}
	}
	if p.ReasonCode == packets.NormalDisconnection {
		c.will = false // [MQTT-3.1.2-10]
		return &connEnd{code: p.ReasonCode}
	}
	if p.ReasonCode == packets.DisconnectWithWillMessage {
		return &connEnd{code: p.ReasonCode}
	}
	return &connEnd{
		code: p.ReasonCode, err: errors.New("the client disconnected with " + p.ReasonCode.String()),
	}
}
