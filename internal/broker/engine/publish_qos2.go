package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file handles the exchange of a QoS 2 message with a publisher that has a persistent session,
// on a node of a cluster. Package dedup recognises a message that is published again after this
// node failed.

// origin returns the origin of a message that c has received, or nil if the message needs none. It
// needs one if the client may send the message again after this node failed. The caller holds s.mu.
func (c *Conn) origin(p *packets.Publish) *core.Origin {
	if !c.reserves(p) {
		return nil
	}
	o := &core.Origin{PacketID: p.PacketID, At: c.b.cluster.Clock().Next()}
	if p.Dup {
		o.Again = c.since
	}
	return o
}

// exchange is what the session says about a PUBLISH of QoS 1 or 2.
type exchange struct {
	origin   *core.Origin
	reserves bool
	// over: the message is not routed, because it is a repetition or the connection ends.
	over bool
	end  *connEnd
}

// beginExchange counts a PUBLISH of QoS 1 or 2, and answers it if it is a repetition.
func (c *Conn) beginExchange(batch *Batch, p *packets.Publish) (x exchange) {
	s := c.s
	id := p.PacketID
	s.lock()
	defer s.unlock()
	if !s.serves(c) {
		return exchange{over: true, end: takenOver()}
	}
	if p.QoS == 2 {
		if c.takeFormerID(id) && p.Dup {
			s.queue.Receive(id)
		}
		if token, duplicate := s.queue.Pending(id); duplicate {
			c.repeatPubRec(id, token)
			batch.markDirty(c)
			return exchange{over: true}
		}
	}
	// A client that exceeds the Receive Maximum [MQTT-3.3.4-7] is slowed down by awaitAcks. That
	// cannot limit open QoS 2 exchanges, since they end only when the broker reads their PUBRELs.
	if !s.queue.Begin() && c.version >= packets.V5 && (c.b.cfg.Compatibility.StrictReceiveMaximum ||
		p.QoS == 2 && s.queue.HasFullWindowOfQoS2()) {
		return exchange{over: true, end: c.protocolEnd(errReceiveMaximum)}
	}
	batch.run.room = s.queue.Room()
	return exchange{origin: c.origin(p), reserves: c.reserves(p)}
}

// resumeExchange is beginExchange for a held message, which was counted when it arrived.
func (c *Conn) resumeExchange(p *packets.Publish) exchange {
	c.s.lock()
	defer c.s.unlock()
	if !c.s.serves(c) {
		return exchange{over: true, end: takenOver()}
	}
	return exchange{origin: c.origin(p), reserves: c.reserves(p)}
}

var errReceiveMaximum = &packets.Error{
	Code: packets.ReceiveMaximumExceeded, Packet: packets.TypePublish,
	Field:   "Packet Identifier",
	Problem: "more messages are unacknowledged than the server's Receive Maximum",
	Clause:  "MQTT-3.3.4-7",
}

// reserves reports whether the packet identifier of a message is stored only when all recipients
// have the message. If it were stored before, and this node then failed, the client's next node
// would consider a message delivered that nobody has. A client that has resumed its session with a
// Session Expiry Interval of 0 will not resume it again, so for it this applies only to messages
// that it repeats from its earlier connection. The caller holds s.mu.
func (c *Conn) reserves(p *packets.Publish) bool {
	return p.QoS == 2 && c.b.cluster != nil && (c.s.isPersistent() || (p.Dup && c.s.durable)) &&
		c.b.cfg.Durabilities.ForTopic(p.TopicName, c.durability) != ack.DurabilityMemory
}

// catchUp waits until this node knows everything that was in the replicated log before the
// connection started, if the QoS 2 message p may be one that another node has already received:
// with that, the node recognises a repetition. It returns false if this takes too long.
func (c *Conn) catchUp(batch *Batch, p *packets.Publish) bool {
	cl := c.b.cluster
	if !p.Dup || cl == nil || c.readExtras().caughtUp {
		return true
	}
	batch.Flush()
	ctx, cancel := context.WithTimeout(c.context(), membership.LeaseWait)
	defer cancel()
	c.ensureExtras().caughtUp = cl.Replicator().Barrier(ctx) == nil
	return c.extras.caughtUp
}

// finishRouted is called when all recipients have the message, or have refused it. It stores the
// packet identifier and then sends the answer. Until now the identifier was only reserved, because
// another node must not consider the message delivered if this node fails.
func (s *Session) finishRouted(slot AckSlot, d ack.Durability, code packets.ReasonCode) {
	p := slot.Pending
	s.lock()
	token, _ := s.queue.Pending(slot.ID)
	switch {
	case token != any(p): // the client has sent PUBREL meanwhile
	case code == packets.ServerUnavailable || code == packets.ServerShuttingDown ||
		code == errCannotStore.ReasonCode:
		// Some recipients may have the message and others not. If the client got an error, it
		// would send the message again with a new packet identifier, and some recipients would
		// get it twice.
		s.unlock()
		s.closeWithoutAck(slot)
		return
	case code.IsError():
		// The replicated log now says that the identifier is free, so its next message is a new
		// one.
		s.queue.Release(slot.ID)
	default:
		s.queue.Receive(slot.ID)
	}
	s.unlock()
	s.b.journalOf(s.clientID).later(func(stored packets.ReasonCode) {
		if stored.IsError() && !code.IsError() {
			s.ackWhenStored(slot, d)
			return
		}
		s.resolve(slot, code)
	}, d)
}

// closeWithoutAck closes the connection on which the client waits for an answer, because this node
// cannot say whether all recipients have the message. The client will send the message again.
func (s *Session) closeWithoutAck(slot AckSlot) {
	p := slot.Pending
	s.lock()
	if token, _ := s.queue.Pending(slot.ID); token == any(p) {
		s.queue.UnreserveID(slot.ID)
	}
	s.unlock()
	p.silent = true
	s.resolve(slot, packets.ServerUnavailable)
}

// ackWhenStored closes the connection on which the client waits for an answer, because the store
// fails: all recipients have the message, but its identifier is not stored in time. The
// identifier stays in use, so the exchange continues. When the client sends the message again, it
// is answered as soon as the store has the identifier.
func (s *Session) ackWhenStored(slot AckSlot, d ack.Durability) {
	p := slot.Pending
	again := new(ackResult)
	later := slot
	later.Pending = again
	s.lock()
	token, _ := s.queue.Pending(slot.ID)
	mine := token == any(p)
	if mine {
		s.queue.SetToken(slot.ID, again)
	}
	p.silent = true
	s.unlock()
	s.resolve(slot, packets.ServerUnavailable)
	if !mine { // the client has sent PUBREL meanwhile
		return
	}
	a := ack.NewPending(nil)
	s.b.journalOf(s.clientID).AwaitDespiteFailure(a, d)
	// Even if storing failed again, all recipients have the message.
	a.Then(func(packets.ReasonCode) { s.resolve(later, packets.Success) })
}

// RecordArrival records that all sessions on this node are getting a message. It returns false if
// the message is a will whose publication is complete, which nobody must get. This happens if two
// nodes publish it, because the first one was evicted.
func (cl *Cluster) RecordArrival(r *Routed) (proceed bool) {
	if r.origin == nil || r.target.IsSet() || r.groupsOnly {
		return true
	}
	m := r.Message()
	r.seen = !cl.State().Delivered.Arrive(m.Publisher, m.Origin)
	return !cl.State().ForgetIfOver(m.Publisher, m.Origin)
}

// RecordGroupDelivery records that a shared group has got a message that may be published again.
func (cl *Cluster) RecordGroupDelivery(m *core.Message, group string) {
	to := dedup.GroupOf(group)
	cl.State().Delivered.Take(m.Publisher, m.Origin, to, true)
	cl.State().ForgetIfOver(m.Publisher, m.Origin)
}

// queryGroups is Node.QueryGroups with a timeout.
func (c *Conn) queryGroups(batch *Batch) error {
	batch.Flush()
	ctx, cancel := context.WithTimeout(c.context(), membership.LeaseWait)
	defer cancel()
	return c.b.cluster.node.QueryGroups(ctx, batch)
}

// routeAndReceive is Broker.route for a QoS 2 message, whose packet identifier it records.
func (c *Conn) routeAndReceive(batch *Batch, id uint16) (matched, leaseInDoubt bool) {
	if store := c.b.journal.steps(); store.BeginExchange(c.s) {
		defer store.EndExchange()
	}
	matched, leaseInDoubt = c.b.route(batch)
	batch.endRun()
	c.received(batch, id)
	return matched, leaseInDoubt
}

// received records the packet identifier of a QoS 2 message. This happens after the message was
// routed: if the connection ends before, a repetition of the message must not count as a
// duplicate. If the session is persistent, the identifier is stored before PUBREC is sent.
func (c *Conn) received(batch *Batch, id uint16) {
	s := c.s
	s.lock()
	s.queue.Receive(id)
	persistent := s.isPersistent()
	s.unlock()
	if persistent {
		batch.b.journalOf(s.clientID).Await(batch.routed.Pending(), batch.routed.durability)
	}
}

// A QoS 2 PUBLISH may repeat one that a failed node has received. Its packet identifier alone
// decides that [MQTT-4.3.3-10], and some clients never set DUP. To treat a message as a possible
// repetition is slow. So the first such PUBLISH of a resumed session asks the nodes which
// identifiers are concerned.

// The nodes have exchangesTimeout to answer. After a failure, a connection asks again after
// exchangesPause.
const exchangesTimeout, exchangesPause = time.Second, 10 * time.Second

// earlierExchanges returns nil unless the client has resumed its session in a cluster, and
// knows that.
func (c *Conn) earlierExchanges() *dedup.EarlierExchanges {
	if c.b.cluster != nil && !c.cleanStart && c.readExtras().earlier == nil && c.s.isResumed() &&
		!c.readExtras().seemsNew {
		c.ensureExtras().earlier = new(dedup.EarlierExchanges)
	}
	return c.readExtras().earlier
}

func (s *Session) isResumed() bool {
	s.lock()
	defer s.unlock()
	return s.resumed
}

// markRepetition sets DUP in a QoS 2 PUBLISH that may belong to an earlier exchange.
func (c *Conn) markRepetition(batch *Batch, p *packets.Publish) {
	x := c.earlierExchanges()
	if x == nil {
		return
	}
	if !p.Dup && x.ShouldAsk(batch.now) {
		batch.Flush()
		ctx, cancel := context.WithTimeout(c.context(), exchangesTimeout)
		defer cancel()
		x.AskAgainAt(batch.now.Add(exchangesPause))
		if ids, err := c.b.cluster.node.OpenExchanges(ctx, c.clientID); err == nil {
			x.Learn(ids)
		}
	}
	if x.Use(p.PacketID) {
		p.Dup = true
	}
}
