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
	if !c.b.Serving() && !c.awaitServing(batch) {
		return c.endFor(new(c.b.cluster.redirectReason("this node has no contact with the majority of its cluster")))
	}
	c.s.lock()
	defer c.s.unlock()
	if c.s.conn != c { // the client has connected again
		return takenOver()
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
			c.followingAcks(t, func(id uint16) { c.s.queue.PubAck(id, packets.Success) })
		})
	case packets.TypePubRec:
		c.handlePubRec(batch, id, code)
	case packets.TypePubRel:
		c.handlePubRel(batch, id)
	case packets.TypePubComp:
		c.s.acknowledged(batch, func() {
			c.s.queue.PubComp(id)
			c.followingAcks(t, func(id uint16) { c.s.queue.PubComp(id) })
		})
	}
	c.observeAcknowledged(batch)
}

// maxFollowingAcks limits the time for which publishers wait for the session's lock.
const maxFollowingAcks = 256

// followingAcks handles the short acknowledgements of type t that come next in the reader's buffer,
// unless somebody observes them. That saves taking the session's lock for each. The caller holds
// it.
func (c *Conn) followingAcks(t packets.Type, handle func(id uint16)) {
	if len(c.b.hooks.Acknowledged) > 0 || c.b.tracer.On() {
		return
	}
	for range maxFollowingAcks {
		id := c.rd.NextAck(t)
		if id == 0 {
			return
		}
		handle(id)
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
// messages if there is space now.
func (s *Session) acknowledged(batch *Batch, fn func()) {
	s.lock()
	defer s.unlock()
	if !s.serves(batch.conn) {
		return // another connection or node has the session, so nothing is acknowledged here
	}
	s.sendQueuedSoon(batch)
	fn()
}

// handlePubRel handles the PUBREL for a QoS 2 message from the client [MQTT-4.3.3-11].
func (c *Conn) handlePubRel(batch *Batch, id uint16) {
	s := c.s
	batch.endRun()
	earlier := c.earlierExchanges()
	s.lock()
	if !s.serves(c) {
		s.unlock()
		return
	}
	// After PUBCOMP, the client may use the identifier for another message. So the journal must
	// have released it before, even if it was released by an earlier PUBREL. DurabilityMemory makes
	// no difference: otherwise a message from after a crash could be mistaken for an earlier one.
	var stored *ackResult
	if s.isPersistent() {
		stored = new(ackResult)
	}
	slots := batch.run.ready[:0] // which endRun has emptied
	release := func(id uint16) {
		if earlier != nil {
			earlier.Use(id)
		}
		slots = append(slots,
			AckSlot{ID: id, Type: packets.TypePubComp, code: c.release(id), Pending: stored})
	}
	release(id)
	c.followingAcks(packets.TypePubRel, release)
	c.queueAcks(batch, slots)
	last := slots[len(slots)-1]
	batch.run.ready = slots[:0]
	if stored == nil {
		s.unlock()
		return
	}
	a := ack.NewPending(nil)
	c.b.journalOf(s.clientID).AwaitDespiteFailure(a, max(c.durability, ack.DurabilityQuorum))
	s.unlock()
	c.completeWhenStored(a, last)
}

// release frees the packet identifier of a PUBREL, and returns the reason code of the PUBCOMP. The
// caller holds s.mu.
func (c *Conn) release(id uint16) packets.ReasonCode {
	s := c.s
	switch wasFormer := c.takeFormerID(id); {
	case s.queue.Release(id):
		s.queue.Finish()
		return packets.Success
	case wasFormer: // confirmLoss has released it
		return packets.Success
	case s.isPersistent():
		c.b.journal.ReleasedAgain(s, id)
	}
	if c.version < packets.V5 {
		return packets.Success // there is no reason code
	}
	return packets.PacketIdentifierNotFound
}

// completeWhenStored sends the PUBCOMPs that share the result of slot when a is complete.
func (c *Conn) completeWhenStored(a *ack.Pending, slot AckSlot) {
	s := c.s
	a.Then(func(code packets.ReasonCode) {
		s.lock()
		valid := s.isValid()
		s.unlock()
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
		c.s.lock()
		if c.s.expiry == 0 && v != 0 {
			c.s.unlock()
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
		c.s.unlock()
		if longer { // a client that waits until the broker closes the connection can rely on it
			batch.Flush()
			ctx, cancel := c.contextUntil(time.Now().Add(time.Second))
			defer cancel()
			_ = c.s.flushJournal(ctx, c.durability) // a store that fails gets the change later
		}
	}
	end := &connEnd{code: p.ReasonCode}
	if p.ReasonCode == packets.NormalDisconnection {
		c.will = false // [MQTT-3.1.2-10]
	} else if p.ReasonCode != packets.DisconnectWithWillMessage {
		end.err = errors.New("the client disconnected with " + p.ReasonCode.String())
	}
	return end
}
