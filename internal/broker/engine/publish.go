package engine

import (
	"context"
	"errors"
	"strings"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// handlePublish handles a PUBLISH (section 3.3 of the specification).
func (c *Conn) handlePublish(batch *Batch, h packets.FixedHeader, body []byte) *connEnd {
	p := &batch.pub
	batch.size = h.Size + h.Remaining
	if err := p.Decode(h, body, c.version); err != nil {
		return c.protocolEnd(err)
	}
	c.b.counters.Received.Add(1)
	if err := c.resolveAlias(p); err != nil {
		return c.protocolEnd(err)
	}
	if err := c.checkPublish(p); err != nil {
		return c.protocolEnd(err)
	}
	if c.b.hooks.Handlers != nil {
		batch.call, p.TopicName = c.b.findHandler(p.TopicName)
	}
	if c.mount != "" || c.readRare().topics != nil {
		c.mountPublish(p)
	}
	if p.QoS == 0 {
		code := c.accept(batch, p)
		if code.IsError() {
			return c.refusedPublish(batch, p, code)
		}
		if c.fenced.Load() != 0 {
			if end := c.checkFence(); end != nil {
				return end
			}
		}
		batch.routed.begin(p, c.clientID, c.s, batch)
		if c.b.cannotStore(batch) {
			return c.refuseUnstored(batch, p)
		}
		batch.b.route(batch)
		c.published(p)
		return nil
	}
	return c.acceptPublish(batch, p)
}

// resolveAlias replaces a Topic Alias by the TopicName [MQTT-3.3.2-8..12]. All further code sees
// only the TopicName.
func (c *Conn) resolveAlias(p *packets.Publish) error {
	alias, ok := p.Properties.TopicAlias.Get()
	if !ok {
		return nil
	}
	// it is valid on this connection only
	p.Properties.TopicAlias = packets.Optional[uint16]{}
	invalid := func(problem, clause string) error {
		return &packets.Error{
			Code: packets.TopicAliasInvalid, Packet: packets.TypePublish,
			Field: "Topic Alias", Problem: problem, Clause: clause,
		}
	}
	if alias > c.limits.TopicAliasMaximum {
		return invalid("is greater than the server's Topic Alias Maximum", "MQTT-3.3.2-9")
	}
	if p.TopicName == "" {
		name, ok := c.readRare().aliases[alias]
		if !ok {
			return &packets.Error{
				Code: packets.ProtocolError, Packet: packets.TypePublish, Field: "Topic Alias",
				Problem: "is not known on this connection and the Topic Name is empty",
				Clause:  "MQTT-3.3.2-8",
			}
		}
		p.TopicName = name
		return nil
	}
	rare := c.ensureRare()
	if rare.aliases == nil {
		rare.aliases = make(map[uint16]string)
	}
	if rare.aliases[alias] != p.TopicName {
		rare.aliases[alias] = strings.Clone(p.TopicName)
	}
	return nil
}

// checkPublish checks what the decoder cannot know.
func (c *Conn) checkPublish(p *packets.Publish) error {
	fault := func(code packets.ReasonCode, field, problem, clause string) error {
		return &packets.Error{
			Code: code, Packet: packets.TypePublish, Field: field,
			Problem: problem, Clause: clause,
		}
	}
	switch {
	case len(p.Properties.SubscriptionIdentifiers) > 0:
		return fault(packets.ProtocolError, "Subscription Identifier",
			"must not be sent by a client", "MQTT-3.3.4-6")
	case p.QoS > c.b.caps.maximumQoS():
		return fault(packets.QoSNotSupported, "QoS", "is higher than this server's Maximum QoS",
			"MQTT-3.2.2-11")
	case p.Retain && c.b.caps.NoRetain:
		return fault(packets.RetainNotSupported, "RETAIN", "this server retains no messages",
			"MQTT-3.2.2-14")
	}
	return nil
}

// permit checks rate limits, other limits and the authorization, and calls the interceptors, which
// may change p. It returns Success, or the reason code of a refusal, and then batch.reason is the
// Reason String.
func (c *Conn) permit(batch *Batch, p *packets.Publish) packets.ReasonCode {
	b := c.b
	if r := b.rateLimits.Load(); r != c.rates {
		c.takeRates(r)
	}
	if c.readRare().rate != nil {
		if code := c.applyRateLimits(batch, p); code.IsError() {
			return code
		}
	}
	if !batch.serving() && !c.awaitServing(batch) {
		batch.reason = membership.ReasonNotServing
		return c.dropPublish(p, metrics.DropNotServing, packets.ServerUnavailable)
	}
	if code := c.withinLimits(batch, p); code.IsError() {
		return code
	}
	if b.isReadOnly(p.TopicName) || c.outsideMount(p.TopicName) {
		// clients must not exchange messages under $ topics (section 4.7.2)
		return c.dropPublish(p, metrics.DropNotAuthorized, packets.NotAuthorized)
	}
	if b.access.Authorize == nil && b.hooks.InterceptPublish == nil {
		return packets.Success
	}
	if b.access.Authorize != nil {
		if code := c.mayPublish(batch, p); code.IsError() {
			return c.dropPublish(p, metrics.DropNotAuthorized, code)
		}
	}
	if b.hooks.InterceptPublish == nil {
		return packets.Success
	}
	return c.intercept(batch, p)
}

// awaitServing waits while the cluster elects a new leader, so that messages need not be refused.
func (c *Conn) awaitServing(batch *Batch) bool {
	batch.Flush()
	ctx, cancel := context.WithTimeout(c.context(), membership.LeaseWait)
	defer cancel()
	// If the cluster has evicted this node meanwhile, its connections have been kicked.
	return c.b.cluster.AwaitServing(ctx) == nil && !c.mustCloseNow()
}

// intercept calls the interceptors with a copy of the packet. It flushes before, since they may
// block.
func (c *Conn) intercept(batch *Batch, p *packets.Publish) packets.ReasonCode {
	batch.Flush()
	own := p.Clone()
	var packetID uint16
	if own.QoS > 0 {
		packetID = own.PacketID
	}
	m, err := c.b.hooks.InterceptPublish(c.context(), c.info(), Message{
		TopicName: own.TopicName, Payload: own.Payload, QoS: own.QoS, Retain: own.Retain,
		Properties: own.Properties, Publisher: c.clientID,
	}, packetID)
	if errors.Is(err, ErrConsumed) {
		markHandled(p)
		return packets.Success
	}
	if err != nil {
		c.warnOfAcknowledgedDrop(p, err)
		batch.reason = errs.ReasonStringOf(err)
		batch.cause = err
		return c.dropPublish(p, metrics.DropIntercepted,
			errs.ReasonCodeOf(err, packets.ImplementationSpecificError))
	}
	if topics.ValidateName(m.TopicName) != nil || m.QoS > 2 {
		c.logger().Error("an interceptor made an invalid message; it is refused",
			"topic", m.TopicName, "qos", m.QoS)
		return c.dropPublish(p, metrics.DropIntercepted, packets.ImplementationSpecificError)
	}
	id, qos := p.PacketID, p.QoS
	*p = publishOf(&m)
	p.PacketID = id
	batch.routed.deliveryQoS = packets.Some(m.QoS)
	p.QoS = qos // the exchange with the publisher keeps its QoS
	return packets.Success
}

// warnOfAcknowledgedDrop logs once that an interceptor may have lost a message by mistake: its
// error says neither that the failure is temporary, nor by a reason code that the refusal is meant.
func (c *Conn) warnOfAcknowledgedDrop(p *packets.Publish, err error) {
	if c.version >= packets.V5 || p.QoS == 0 || errs.ReasonCodeOf(err, packets.Success).IsError() ||
		c.b.warnedOfAck.Swap(true) {
		return
	}
	c.logger().Warn("a message was acknowledged and dropped, because a PublishInterceptor has "+
		"failed and MQTT 3 has no refusals; return shoal.ErrTryAgain to get it again, or a "+
		"*shoal.Error if the refusal is meant; this is logged only once",
		"topic", strings.Clone(p.TopicName), "error", err)
}

// acceptPublish handles a PUBLISH of QoS 1 or 2: the message is routed, and acknowledged when all
// recipients have it.
func (c *Conn) acceptPublish(batch *Batch, p *packets.Publish) *connEnd {
	s := c.s
	qos := p.QoS
	id := p.PacketID
	if !c.catchUp(batch, p) {
		return c.endFor(new(c.b.cluster.redirectReason("this node has lost contact with the others")))
	}
	var x exchange
	if qos != 1 || !batch.run.begin() {
		batch.endRun()
		x = c.beginExchange(batch, p)
		if x.over {
			return x.end
		}
	}
	if code := c.accept(batch, p); code.IsError() {
		return c.refusedPublish(batch, p, code)
	}
	batch.routed.begin(p, c.clientID, s, batch)
	if c.b.cannotStore(batch) { // before joinSequence, which may wait for the same store
		return c.refuseUnstored(batch, p)
	}
	if end := c.joinSequence(batch); end != nil {
		return end // the client sends the message again on its next connection
	}
	if batch.leaseInDoubt {
		return c.endWithoutAck()
	}
	batch.routed.durability = c.b.cfg.Durabilities.ForTopic(p.TopicName, c.durability)
	if result := batch.call.result; result != nil {
		batch.routed.Pending().Include(result)
		// If the identifier were stored first, a repetition after a crash would be acknowledged
		// although the Handler has lost the message.
		x.reserves = x.reserves || qos == 2 && c.b.cluster == nil && c.b.journal != nil
	}
	if batch.routed.durability == ack.DurabilityMemory {
		// an interceptor has changed the topic to one with another Durability
		x.origin = nil
		x.reserves = false
	}
	batch.routed.joins = qos == 1
	batch.routed.reserves = x.reserves
	if x.reserves {
		batch.routed.Pending() // the identifier is stored when all recipients have it
	}
	batch.routed.origin = x.origin
	if x.origin != nil {
		if x.origin.Again != 0 && c.queryGroups(batch) != nil {
			return c.endFor(new(c.b.cluster.redirectReason("this node has lost contact with the others")))
		}
	}
	var matched bool
	if qos == 2 && !x.reserves {
		matched = c.routeAndReceive(batch, id)
	} else {
		matched = batch.b.route(batch)
	}
	if batch.routed.batch != nil {
		c.joinRun(batch, id)
		c.published(p)
		return nil
	}
	slot := AckSlot{ID: id, Type: packets.TypePubAck, began: c.timeAck(batch)}
	if qos == 2 {
		slot.Type = packets.TypePubRec
	}
	ready := qos == 1 && batch.routed.wait == nil
	if !ready || batch.run.wait != nil {
		batch.endRun()
	}
	if batch.routed.leaseInDoubt || batch.leaseInDoubt {
		return c.closeWithoutAck(batch, slot)
	}
	if !matched && c.version >= packets.V5 && p.TopicName != handledTopic {
		slot.code = packets.NoMatchingSubscribers
	}
	batch.throttleFor, batch.overfull = batch.routed.delay, batch.routed.overfull
	if ready {
		batch.run.ready = append(batch.run.ready, slot)
	} else {
		c.ackPublish(batch, slot, batch.routed.wait)
	}
	c.published(p)
	return nil
}

// closeWithoutAck closes the connection without an acknowledgement, because this node may have lost
// its lease while it routed the message, and cannot say whether all recipients have it. The client
// sends the message again.
func (c *Conn) closeWithoutAck(batch *Batch, slot AckSlot) *connEnd {
	a := batch.routed.wait
	switch {
	case batch.routed.reserves:
		p := new(ackResult)
		slot.Pending = p
		c.s.mu.Lock()
		c.s.queue.ReserveID(slot.ID, p) // until all recipients have the message or have refused it
		c.s.mu.Unlock()
		a.OnDone(func(packets.ReasonCode) { c.s.closeWithoutAck(slot) })
	case slot.Type == packets.TypePubRec:
		c.s.mu.Lock()
		c.s.queue.Release(slot.ID)
		c.s.mu.Unlock()
		fallthrough
	default:
		if a != nil {
			a.OnDone(func(packets.ReasonCode) {})
		}
	}
	if a != nil {
		a.Finish(packets.Success)
	}
	return c.endWithoutAck()
}

func (c *Conn) endWithoutAck() *connEnd {
	return c.endFor(new(c.b.cluster.redirectReason("this node has lost contact with the majority of its cluster")))
}

func (c *Conn) published(p *packets.Publish) {
	if len(c.b.hooks.Published) == 0 || p.TopicName == handledTopic || c.b.killed.Load() {
		return
	}
	c.mayBlock()
	m := Message{
		TopicName: p.TopicName, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain,
		Properties: p.Properties, Publisher: c.clientID,
	}
	var id uint16
	if p.QoS > 0 {
		id = p.PacketID
	}
	for _, observe := range c.b.hooks.Published {
		observe(c.info(), m, id, false)
	}
}

// published calls the observers for a message that does not come from a connection.
func (b *Broker) published(c ClientInfo, m *Message, will bool) {
	for _, observe := range b.hooks.Published {
		b.Guard(func() { observe(c, *m, 0, will) })
	}
}
