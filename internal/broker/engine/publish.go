package engine

import (
	"context"
	"errors"
	"strings"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// This file has the way of a client's PUBLISH, in the order of its steps. They all run in the
// reader of the connection, which holds no lock between them.
//
// In a cluster, only a node with a lease may acknowledge a message. It asks for the lease twice,
// and once for many messages if it can:
//
//   - Before it accepts a message (permit), so that the message can wait during an election.
//   - After it has routed the message (Broker.route, or Batch.endRun for a run). The lease may have
//     ended meanwhile, for example while a hook ran, and then the node may have missed subscribers.
//
// If the second check fails, the connection ends without the acknowledgement, and the client sends
// the message again.

// handlePublish handles a PUBLISH (section 3.3 of the specification).
func (c *Conn) handlePublish(batch *Batch, h packets.FixedHeader, body []byte) *connEnd {
	p := &batch.decoded
	if err := p.Decode(h, body, c.version); err != nil {
		return c.protocolEnd(err)
	}
	batch.received++
	if err := c.resolveAlias(p); err != nil {
		return c.protocolEnd(err)
	}
	if err := c.b.caps.CheckPublish(p); err != nil {
		return c.protocolEnd(err)
	}
	if list := &p.Properties.UserProperties; c.isUplink() {
		*list = core.Expand(*list, c.extras.bridgeMark)
	}
	return c.receivePublish(batch, p, h.Size+h.Remaining)
}

// publication is a valid PUBLISH on its way from receivePublish to its routing.
type publication struct {
	packet   *packets.Publish
	size     int // of the packet, in bytes
	call     handlerCall
	exchange exchange

	// These are what the client has sent, since the application may change the packet.
	topic   string
	payload []byte
	retain  bool

	// isPrepared says that the interceptors and the Handler have had the message, which they get
	// only once. The other two are their results.
	isPrepared    bool
	deliveryQoS   packets.Optional[packets.QoS]
	handlerResult *ack.Pending

	// These are zero unless the message is held; see publish_hold.go.
	heldAs     heldKey
	heldSince  int64
	wasRefused bool
}

// asSent returns the packet for which the client needs the permission.
func (m *publication) asSent() *packets.Publish {
	if !m.isPrepared {
		return m.packet
	}
	p := *m.packet
	p.TopicName, p.Retain = m.topic, m.retain
	return &p
}

// receivePublish has the steps that a valid PUBLISH takes when it arrives, even if it is then held.
// size is that of the packet in bytes.
func (c *Conn) receivePublish(batch *Batch, p *packets.Publish, size int) *connEnd {
	// Find the topic that the client means.
	m := publication{packet: p, size: size}
	if c.b.hooks.Handlers != nil {
		m.call, p.TopicName = c.b.findHandler(p.TopicName)
	}
	if c.mount != "" || c.readExtras().topics != nil {
		p.TopicName = c.brokerTopic(p.TopicName)
		c.mountResponse(&p.Properties)
	}
	m.topic, m.payload, m.retain = p.TopicName, p.Payload, p.Retain

	// Count the message for the Receive Maximum, and recognise a repetition.
	if p.QoS > 0 && c.readExtras().held != nil {
		if ignores, end := c.ignoresWhileHolding(batch, &m); ignores {
			return end
		}
	}
	if p.QoS == 2 {
		c.markRepetition(batch, p)
	}
	if p.QoS == 2 && !c.catchUp(batch, p) {
		return c.endWithoutContact()
	}
	if p.QoS == 2 || p.QoS == 1 && !batch.run.begin() {
		batch.endRun()
		m.exchange = c.beginExchange(batch, p)
		if m.exchange.over {
			return m.exchange.end
		}
	}

	// Apply the rate limits. They concern the arrival, since held messages leave in a burst.
	var r *refusal
	if m.call.err != nil {
		r = c.refusalOfHandler(m.call.err)
	} else {
		r = c.keepRates(batch, size)
	}
	endsConnection := r != nil && (r.disconnects || r.closing)
	if h := c.readExtras().held; h != nil && p.QoS > 0 && !endsConnection {
		h.holdLast(batch, &m, r)
		return nil
	}
	if r != nil {
		return c.refusePublish(batch, p, r)
	}
	return c.publish(batch, &m)
}

// publish refuses a message, holds it, or routes it. A held message comes here again.
func (c *Conn) publish(batch *Batch, m *publication) *connEnd {
	b, p := c.b, m.packet

	// Apply the limits and the permissions.
	if r := c.permit(batch, m.asSent()); r != nil {
		return c.refuseOrHold(batch, m, r)
	}
	if c.spansShards(p) {
		return c.refuseForShards(batch, p)
	}
	if admitted := c.readExtras().admission; admitted != nil && p.QoS > 0 &&
		admitted.Account().RefusesPublishers() {
		why := limits.CauseOfAccount(admitted.Account())
		return c.refuseOrHold(batch, m, refusalUntil(why, errTenantFull, metrics.DropBacklogFull))
	}

	if list := p.Properties.UserProperties; len(list) > 0 && !b.hasWarnedOfCounter.Load() {
		c.warnOfCounter(p.TopicName, list)
	}

	// Let the application change the message, or take it. It may keep what it gets, so the message
	// leaves the read buffer first. A held message has left it already.
	if m.heldSince == 0 && b.showsToApplication(m) {
		p = batch.ownPacket(p)
		m.packet = p
	}
	if !m.isPrepared && (b.hooks.InterceptPublish != nil || m.call.handle != nil) {
		if r := c.prepare(batch, m); r != nil {
			return c.refusePublish(batch, p, r)
		}
	}
	if !m.isPrepared && b.addsPropertiesTo(p.TopicName) {
		c.mayBlock()
		b.addProperties(batch, p, c.clientID, c.principal.User())
		m.size = max(m.size, sizeOfPublish(p))
	}
	m.isPrepared = true
	if p.Retain && c.isUplink() {
		list := &p.Properties.UserProperties
		*list = core.LimitToUnseen(*list, c.s.firstUnacknowledged)
		b.compareRetained(p, c.clientID)
	}

	// Route it, unless there is no space for it. A message with QoS 1 or 2 passes the fence only
	// after that, in joinSequence, which may wait for the same store.
	if p.QoS == 0 && c.fenced.Load() != 0 {
		if end := c.checkFence(); end != nil {
			return end
		}
	}
	ownExpiry := p.Properties.MessageExpiryInterval
	batch.routed.begin(p, c.clientID, c.s, batch)
	batch.routed.user = c.principal.User()
	batch.routed.deliveryQoS = m.deliveryQoS
	if m.size > limits.DefaultLogLimit {
		if err := b.checkLogLimit(&batch.routed, m.size); err != nil {
			return c.refuseForLog(batch, p, err)
		}
	}
	if r := b.lackOfSpace(batch); r != nil {
		p.Properties.MessageExpiryInterval = ownExpiry // begin limits it again at the release
		return c.refuseOrHold(batch, m, r)
	}
	if m.heldSince != 0 {
		batch.routed.expireFrom(m.heldSince)
	}
	if p.QoS > 0 {
		return c.routeAndAcknowledge(batch, p, m.exchange, m.handlerResult)
	}
	b.route(batch)
	c.published(p)
	return nil
}

// showsToApplication reports whether code of the application gets a client's message while it is
// being published.
func (b *Broker) showsToApplication(m *publication) bool {
	return b.hooks.InterceptPublish != nil || len(b.hooks.Published) > 0 || m.call.handle != nil ||
		b.addsPropertiesTo(m.packet.TopicName)
}

// warnOfCounter logs the first message of any client whose key does not count.
func (c *Conn) warnOfCounter(topic string, list []packets.UserProperty) {
	if core.HasBareCounter(list) && !c.b.hasWarnedOfCounter.Swap(true) {
		c.logger().Warn("a shoal-key that is a plain number below a billion is ignored without a "+
			"valid shoal-time, because counters restart, so duplicates of such messages are not "+
			"recognised; state the time, or add a prefix if the counter never restarts; this is "+
			"logged only once", "topic", strings.Clone(topic))
	}
}

// prepare gives a message to the interceptors, and then to its Handler.
func (c *Conn) prepare(batch *Batch, m *publication) *refusal {
	p := m.packet
	if c.b.hooks.InterceptPublish != nil {
		qos, r := c.intercept(batch, p)
		if r != nil {
			return r
		}
		m.deliveryQoS = packets.Some(qos)
		m.size = max(m.size, sizeOfPublish(p))
	}
	if m.call.handle != nil && p.TopicName != handledTopic {
		result, err := c.callHandler(batch, m.call, p, m.deliveryQoS.Or(p.QoS))
		if err != nil {
			return c.refusalOfHandler(err)
		}
		m.handlerResult = result
	}
	return nil
}

// lackOfSpace refuses the routed message of a client if the store cannot take it, or a queue that
// applies backpressure is full.
func (b *Broker) lackOfSpace(batch *Batch) *refusal {
	if b.cannotStore(batch) {
		err, why := b.storeRefusal()
		return refusalUntil(limits.Cause{Limit: limits.CauseStore}, err, why)
	}
	if full := b.fullQueueFor(batch, false); full != "" {
		return refusalUntil(limits.CauseOfQueue(full), errQueueFull, metrics.DropBacklogFull)
	}
	return nil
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
		name, ok := c.readExtras().aliases[alias]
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
	extras := c.ensureExtras()
	if extras.aliases == nil {
		extras.aliases = make(map[uint16]string)
	}
	if extras.aliases[alias] != p.TopicName {
		if c.b.limits.LacksMemoryForAlias(p.TopicName) {
			return errNoMemoryForAlias
		}
		extras.aliases[alias] = strings.Clone(p.TopicName)
	}
	return nil
}

// keepRates applies the rate limits of the client and of its tenant.
func (c *Conn) keepRates(batch *Batch, size int) *refusal {
	if rates := c.b.rateLimits.Load(); rates != c.rates {
		c.takeRates(rates)
	}
	if c.readExtras().rate != nil {
		if r := c.applyRateLimits(batch, size); r != nil {
			return r
		}
	}
	if c.readExtras().admission != nil {
		return c.keepTenantRates(batch, size)
	}
	return nil
}

// permit checks the lease, the limits and the client's permissions.
func (c *Conn) permit(batch *Batch, p *packets.Publish) *refusal {
	b := c.b
	if !batch.serving() && !c.awaitServing(batch) {
		return &refusal{
			code: packets.ServerUnavailable, reason: membership.ReasonNotServing,
			drop: metrics.DropNotServing,
		}
	}
	if r := c.withinLimits(batch, p); r != nil {
		return r
	}
	// Clients must not exchange messages under $ topics (section 4.7.2). All that are read-only, or
	// those of a tenant, start like that.
	if c.outsideMount(p.TopicName) || strings.HasPrefix(p.TopicName, "$") &&
		(b.access.IsReadOnly(p.TopicName) ||
			b.access.IsForeign(p.TopicName, c.clientID, c.principal)) {
		return &refusal{code: packets.NotAuthorized, drop: metrics.DropNotAuthorized}
	}
	if who := c.who.Load(); who != nil && who.isAmbiguous {
		if r := c.reviewBeforePublish(batch); r != nil {
			return r
		}
	}
	if b.access.HasAuthorizer() {
		return c.mayPublish(batch, p)
	}
	return nil
}

// awaitServing waits while the cluster elects a new leader, so that messages need not be refused.
func (c *Conn) awaitServing(batch *Batch) bool {
	batch.Flush()
	ctx, cancel := context.WithTimeout(c.context(), membership.LeaseWait)
	defer cancel()
	// If the cluster has evicted this node meanwhile, its connections have been kicked.
	return c.b.cluster.AwaitServing(ctx) == nil && !c.mustCloseNow()
}

// intercept calls the interceptors, and replaces p by their result. The exchange with the publisher
// keeps its QoS, so the QoS for the subscribers is returned.
func (c *Conn) intercept(batch *Batch, p *packets.Publish) (packets.QoS, *refusal) {
	topic := p.TopicName
	ctx := c.context()
	batch.enterHook()
	qos, err := c.b.hooks.InterceptPublish(ctx, c.info(), p)
	batch.leaveHook()
	if errors.Is(err, ErrConsumed) {
		markHandled(p)
		return p.QoS, nil
	}
	if err != nil {
		// MQTT 3 cannot refuse a message, so its publisher gets an acknowledgement only if the
		// reason code of the error says that the refusal is meant.
		otherwise := packets.ImplementationSpecificError
		if c.version < packets.V5 {
			otherwise = packets.ServerUnavailable
		}
		return 0, &refusal{
			code:   errs.ReasonCodeOf(err, otherwise),
			reason: errs.ReasonStringOf(err), cause: err, drop: metrics.DropIntercepted,
		}
	}
	if p.TopicName != topic && topics.ValidateName(p.TopicName) != nil || qos > 2 {
		c.logger().Error("an interceptor made an invalid message; it is refused",
			"topic", p.TopicName, "qos", qos)
		p.TopicName = topic
		return 0, &refusal{code: packets.ImplementationSpecificError, drop: metrics.DropIntercepted}
	}
	p.Properties.TopicAlias = packets.Optional[uint16]{} // which belongs to a connection
	p.Properties.SubscriptionIdentifiers = nil
	return qos, nil
}

// routeAndAcknowledge routes a message with QoS 1 or 2, and queues its acknowledgement. That is
// sent when all recipients have the message, and when handlerResult is complete, unless it is nil.
func (c *Conn) routeAndAcknowledge(batch *Batch, p *packets.Publish, x exchange,
	handlerResult *ack.Pending,
) *connEnd {
	if end := c.joinSequence(batch); end != nil {
		return end // the client sends the message again on its next connection
	}
	if batch.leaseInDoubt {
		// The client will send the messages of an earlier run again. This one must not reach the
		// subscribers before them.
		return c.endWithoutAck()
	}

	// Decide what the acknowledgement waits for.
	r := &batch.routed
	r.durability = c.b.cfg.Durabilities.ForTopic(p.TopicName, c.durability)
	r.joins = p.QoS == 1
	if p.QoS == 1 {
		r.linger = ack.LingerAfter(batch.idle)
	}
	if handlerResult != nil {
		r.Pending().Include(handlerResult)
		// If the identifier were stored first, a repetition after a crash would be acknowledged
		// although the Handler has lost the message.
		x.reserves = x.reserves || p.QoS == 2 && c.b.cluster == nil && c.b.journal != nil
	}
	if r.durability != ack.DurabilityMemory { // an interceptor may have changed the topic
		r.origin = x.origin
		r.reserves = x.reserves
	}
	if r.reserves {
		r.Pending() // the identifier is stored when all recipients have it
	}
	if r.origin != nil && r.origin.Again != 0 && c.queryGroups(batch) != nil {
		return c.endWithoutContact()
	}

	var matched, leaseInDoubt bool
	if p.QoS == 2 && !r.reserves {
		matched, leaseInDoubt = c.routeAndReceive(batch, p.PacketID)
	} else {
		matched, leaseInDoubt = c.b.route(batch)
	}
	if r.batch != nil { // endRun checks the lease and acknowledges, for the whole run
		c.joinRun(batch, p.PacketID)
		c.published(p)
		return nil
	}

	// Queue the acknowledgement, behind those of the earlier messages.
	slot := AckSlot{ID: p.PacketID, Type: packets.TypePubAck, began: c.timeAck(batch)}
	slot.isHandled = handlerResult != nil
	if p.QoS == 2 {
		slot.Type = packets.TypePubRec
	}
	ready := p.QoS == 1 && r.wait == nil
	if !ready || batch.run.wait != nil {
		batch.endRun()
	}
	if leaseInDoubt || batch.leaseInDoubt { // of this message, or of the run that has just ended
		return c.closeWithoutAck(batch, slot)
	}
	if !matched && c.version >= packets.V5 && p.TopicName != handledTopic {
		slot.code = packets.NoMatchingSubscribers
	}
	if ready {
		batch.run.ready = append(batch.run.ready, slot)
	} else {
		c.ackPublish(batch, slot, r.wait)
	}
	c.published(p)
	if r.delay > 0 {
		c.throttle(batch, r.delay, r.overfull)
	}
	if r.lacksRoom {
		batch.Flush()
		c.b.awaitListRoom(c.context(), r.Message())
	}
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
		c.s.lock()
		c.s.queue.ReserveID(slot.ID, p) // until all recipients have the message or have refused it
		c.s.unlock()
		a.OnDone(func(packets.ReasonCode) { c.s.closeWithoutAck(slot) })
	case slot.Type == packets.TypePubRec:
		c.s.lock()
		c.s.queue.Release(slot.ID)
		c.s.unlock()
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

// endWithoutContact ends the connection because this node cannot ask the others whether they have
// had a message that the client repeats.
func (c *Conn) endWithoutContact() *connEnd {
	return c.endFor(new(c.b.cluster.redirectReason("this node has lost contact with the others")))
}

// endWithoutAck ends the connection because the lease of this node is in doubt.
func (c *Conn) endWithoutAck() *connEnd {
	return c.endFor(new(c.b.cluster.redirectReason("this node has lost contact with the majority of its cluster")))
}

// published calls the observers for a message of the client.
func (c *Conn) published(p *packets.Publish) {
	if len(c.b.hooks.Published) == 0 || p.TopicName == handledTopic || c.b.guard.IsKilled() {
		return
	}
	c.mayBlock()
	m := Message{
		TopicName: p.TopicName, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain,
		Properties: p.Properties, Publisher: c.clientID, User: c.principal.User(),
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
		m.own()
		b.guard.Call(func() { observe(c, *m, 0, will) })
	}
}
