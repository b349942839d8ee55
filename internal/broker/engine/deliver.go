package engine

import (
	"cmp"
	"slices"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// deliverOverlapping delivers the message to sessions that may have several matching
// subscriptions. Each session gets it once, with the highest QoS and all Subscription Identifiers
// of these subscriptions [MQTT-3.3.4-2, -4].
func (b *Broker) deliverOverlapping(batch *Batch) {
	subs := batch.overlap
	// Subscriptions with the same filter belong to different sessions.
	differs := func(sub *Subscription) bool { return sub.filter != subs[0].filter }
	if slices.ContainsFunc(subs, differs) {
		slices.SortFunc(subs, func(x, y *Subscription) int {
			return cmp.Compare(x.s.number, y.s.number)
		})
	}
	for len(subs) > 0 {
		n := 1
		for n < len(subs) && subs[n].s == subs[0].s {
			n++
		}
		b.deliverMerged(batch, subs[:n])
		subs = subs[n:]
	}
}

func (b *Broker) deliverMerged(batch *Batch, subs []*Subscription) {
	s := subs[0].s
	if len(subs) > 1 && b.access.HasAuthorizer() {
		m := batch.routed.forRights()
		s.lock()
		if s.restrictions != nil {
			subs = slices.DeleteFunc(subs, func(sub *Subscription) bool {
				return !s.hasEnded(sub) && !s.takesFor(sub, m)
			})
		}
		s.unlock()
	}
	if len(subs) == 1 {
		b.deliverTo(batch, subs[0])
		return
	}
	var first *Subscription
	var qos packets.QoS
	var rap bool
	var ids []uint32
	for _, sub := range subs {
		if sub.excludes(batch.routed.publisher) || batch.routed.isEarlierThan(sub) {
			b.traceDelivery(batch, sub, sub.qos, false)
			continue
		}
		if first == nil {
			first = sub
		}
		qos = max(qos, sub.qos)
		rap = rap || sub.retainAsPublished
		ids = append(ids, sub.ids()...)
	}
	if first != nil && !b.deliver(batch, first, qos, rap, ids, "") && batch.routed.packet.Retain {
		for _, sub := range subs {
			sub.undoAcceptLive(&batch.routed)
		}
	}
}

// deliverTo delivers the message to the session of one subscription that is not shared.
func (b *Broker) deliverTo(batch *Batch, sub *Subscription) {
	if !b.deliver(batch, sub, sub.qos, sub.retainAsPublished, sub.ids(), "") && batch.routed.packet.Retain {
		sub.undoAcceptLive(&batch.routed)
	}
}

// deliver delivers the message to the session of one subscription, and reports whether the
// session has taken it. share is the TopicFilter of a shared subscription, or "".
func (b *Broker) deliver(batch *Batch, sub *Subscription, qos packets.QoS, rap bool, ids []uint32,
	share string,
) bool {
	r := &batch.routed
	if sub.excludes(r.publisher) {
		b.traceDelivery(batch, sub, qos, false)
		return false
	}
	qos = b.cfg.Compatibility.outgoing(qos, r.QoS()) // [MQTT-3.8.4-8]
	if isCopy, taken := r.isCopy(sub, qos, share); isCopy {
		return taken
	}
	retain := r.packet.Retain && rap
	var taken bool
	switch stream := sub.s.stream(); {
	case stream != nil:
		e := core.Entry{QoS: qos, Retain: retain, SubIDs: ids, Share: share}
		taken = stream.deliver(batch, sub, e)
	case r.hasExpired() && (sub.local != nil || qos == 0): // a queue checks the expiry itself
		return b.dropExpired(r, sub)
	case sub.local != nil:
		taken = sub.local.push(r, sub, r.Message(), qos, retain, ids,
			share != "")
		if !taken && share != "" {
			batch.dropReason = metrics.DropQueueFull
		}
	case qos == 0:
		var queues, isBehind bool
		if q := sub.s.bridge(); q != nil {
			if queues, isBehind = q.queuesQoS0(r); queues {
				qos = 1
			}
		} else if b.cfg.Compatibility.QueueQoS0 {
			queues, isBehind = sub.s.queuesQoS0(r, share)
		}
		if !queues {
			taken = sub.s.deliverQoS0(batch, sub, retain, ids, share, isBehind)
			break
		}
		fallthrough
	default:
		taken = b.deliverAcked(batch, sub, qos, retain, ids, share)
	}
	b.traceDelivery(batch, sub, qos, taken)
	if taken {
		batch.delivered++
		r.takers++
		if sub.connected() {
			r.lag.withRoom++
		}
	}
	return taken
}

// dropExpired reports that a message was dropped because it has expired. It returns true, since no
// other member of a shared group may get it.
func (b *Broker) dropExpired(r *Routed, sub *Subscription) bool {
	b.drops.Drop(metrics.DroppedEvent{
		ClientID: sub.owner(), TopicName: r.packet.TopicName, QoS: r.QoS(),
		Reason: metrics.DropExpired,
	})
	return true
}

// queuesQoS0 reports whether a QoS 0 message goes into the session's queue; see
// shoal.WithQueuedQoS0. After the client has returned, it does so until it would overtake none.
// isBehind says that the client is connected, and that the message would overtake some.
func (s *Session) queuesQoS0(r *Routed, share string) (queues, isBehind bool) {
	if share != "" || s.system != nil || naming.IsServerTopic(r.packet.TopicName) {
		return false, false
	}
	s.lock()
	waits := s.expiry > 0
	if s.conn != nil {
		// A resumed session has its queue even if it ends with this connection.
		waits = (waits || s.resumed) && s.queue.Unsent() != 0
		isBehind = waits
	}
	waits = waits && !s.isRefusing() // it cannot be refused, and would use up the headroom
	s.unlock()
	return waits && !s.b.lacksRoomForQoS0(s.clientID), isBehind
}

// queuesQoS0 reports whether QoS 0 messages wait for offline clients.
func (b *Broker) queuesQoS0(topic string) bool {
	return b.cfg.Compatibility.QueueQoS0 && !naming.IsServerTopic(topic)
}

func (b *Broker) lacksRoomForQoS0(clientID string) bool {
	return b.backlog.IsReached() || b.isStoreFailing(clientID)
}

// filterOf returns the filter of Collected.
func (b *Broker) filterOf(sub *Subscription) string {
	if b.cfg.PerSubscription {
		return sub.filter
	}
	return ""
}

// deliverAcked delivers a message through the session's queue, as all of QoS 1 and 2 are.
func (b *Broker) deliverAcked(batch *Batch, sub *Subscription, qos packets.QoS, retain bool,
	ids []uint32, share string,
) bool {
	return sub.s.deliverQueued(batch, sub, &core.Entry{
		Msg: batch.routed.Message(), QoS: qos, Retain: retain,
		SubIDs: ids, Share: share,
	}, b.filterOf(sub))
}

// deliverQoS0 puts the message into the outbox of a connected session.
func (s *Session) deliverQoS0(batch *Batch, sub *Subscription, retain bool, ids []uint32,
	share string, isBehind bool,
) bool {
	r := &batch.routed
	s.lock()
	defer s.unlock()
	c := s.conn
	if !s.takes(sub, r) {
		return false
	}
	if c == nil { // QoS 0 messages are not queued for disconnected clients
		if share == "" && !naming.IsServerTopic(r.packet.TopicName) {
			s.dropOffline(r.packet.TopicName)
		}
		return false
	}
	if isBehind { // the queue cannot take it, and it must not overtake the messages there
		return s.tooSlow(batch, share)
	}
	if s.replays != nil && share == "" {
		return s.holdQoS0(c, core.Entry{Msg: r.Message(), Retain: retain, SubIDs: ids}) ||
			s.tooSlow(batch, share)
	}
	if !c.sendsAtOnce(batch.nano) { // it waits for a check or an interceptor; see deliver_check.go
		e := core.Entry{Msg: r.Message(), Retain: retain, SubIDs: ids, Share: share}
		return c.deferQoS0(e, batch.nano) || s.tooSlow(batch, share)
	}
	s.sendQueuedNow(batch.nano) // what came before, whatever its QoS
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.broken {
		return false
	}
	if !c.hasRoomForQoS0(c.unsentBytes()) {
		return s.tooSlow(batch, share)
	}
	var frame []byte
	if !retain && len(ids) == 0 {
		frame = r.frame(s.queue.Version())
	}
	if frame != nil && !s.queue.Plain(len(frame)) {
		frame = nil
	}
	switch waits := c.mustQueueQoS0(); {
	case waits && frame != nil:
		s.queueFrame(c, frame, share, batch.nano)
	case waits && (share == "" || s.queue.Conn().MaximumPacketSize == 0):
		s.queueQoS0(c, &core.Entry{
			Msg: r.Message(), Retain: retain, SubIDs: ids, Share: share,
		}, batch.nano)
	case frame != nil:
		c.out.Append(frame)
	case !s.queue.SendQoS0(&c.out, &core.Entry{
		Msg: r.Message(), Retain: retain, SubIDs: ids,
		Share: share,
	}, batch.nano):
		reason := metrics.DropTooLarge
		if c.local != nil {
			reason = metrics.DropQueueFull
		}
		if share != "" {
			batch.passOver(reason)
			return false
		}
		s.dropped(r.packet.TopicName, 0, reason)
		return false
	}
	if c.markDirty() {
		batch.dirty = append(batch.dirty, c)
		if c.timing.outboxAt == 0 && c.timing.deliveries.Due(batch.nano) {
			c.timing.outboxAt = batch.nano
		}
	}
	return true
}

// passOver records why a member has not taken a message, which another one may take
// [MQTT-3.1.2-25]. A full queue remains the reason, since DeliverShared may still make space in it.
func (batch *Batch) passOver(reason metrics.DropReason) {
	if batch.dropReason != metrics.DropQueueFull {
		batch.dropReason = reason
	}
}

// passOverFull is passOver for a member that has no space.
func (batch *Batch) passOverFull(s *Session, reason metrics.DropReason) {
	batch.dropReason = reason
	batch.fullMembers = append(batch.fullMembers, s)
}

// tooSlow returns false. It reports the message as dropped, unless another member of the shared
// group may take it.
func (s *Session) tooSlow(batch *Batch, share string) bool {
	if share != "" {
		batch.dropReason = metrics.DropSlowConsumer
		return false
	}
	s.dropSlow(batch.routed.packet.TopicName)
	return false
}

// dropped reports a message that the client does not get.
func (s *Session) dropped(topic string, qos packets.QoS, reason metrics.DropReason) {
	s.b.drops.Drop(metrics.DroppedEvent{
		ClientID: s.clientID, TopicName: topic, QoS: qos, Reason: reason,
	})
}

// dropOf returns the event for a drop or a refusal of an entry.
func (s *Session) dropOf(e *core.Entry, reason metrics.DropReason) metrics.DroppedEvent {
	return metrics.DroppedEvent{
		ClientID: s.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS, Reason: reason,
	}
}

func (s *Session) dropSlow(topic string) { s.dropped(topic, 0, metrics.DropSlowConsumer) }

// dropOffline reports a QoS 0 message for a persistent session without a connection. While the
// session moves, its client may get the message from the other node. The caller holds s.mu.
func (s *Session) dropOffline(topic string) {
	if s.expiry > 0 && (s.phase == PhaseOwned || s.phase == PhaseAsleep ||
		s.place.Unread() != nil) {
		s.dropped(topic, 0, metrics.DropOffline)
	}
}

// deliverQueued puts the message into the session's queue, and sends it if there is space. It
// returns true if the session has the message, or if the publisher gets an error.
func (s *Session) deliverQueued(batch *Batch, sub *Subscription, e *core.Entry,
	filter string,
) (taken bool) {
	found := s
	s = s.lockLive()
	if s == nil {
		return false
	}
	defer s.unlock()
	s.takeMissed()
	if s != found { // it has slept since sub was found
		sub = s.subs.Get(sub.filter)
	}
	return sub != nil && s.takes(sub, &batch.routed) && s.enqueue(batch, sub, e, filter)
}

// enqueue is deliverQueued for a message that is for the session. The order of the three steps
// matters: admit must come first, because isDuplicate records the message as received. The caller
// holds s.mu.
func (s *Session) enqueue(batch *Batch, sub *Subscription, e *core.Entry, filter string,
) (taken bool) {
	e.Broadcast = batch.recipients >= fanout.ManyRecipients
	admitted, refused := s.admit(batch, e)
	if !admitted {
		return refused
	}
	r := &batch.routed
	if r.target.IsSet() || r.possiblyDelivered {
		// The failed node may have sent the message to the client without telling any other node.
		// That is only possible at QoS 1, since QoS 2 messages are stored before they are sent.
		e.PossiblyDelivered = e.QoS == 1
	}
	isDuplicate := r.mayRepeat && s.queue.hadWill(e)
	if s.place != nil {
		s.place.delayAck(r)
		isDuplicate = s.place.isDuplicate(batch, e, filter)
	}
	taken = true
	if !isDuplicate {
		taken = s.take(batch, sub, e, filter)
	} else if s.stores(e) || s.phase.Collects() {
		r.storeFor(s)
	}
	if !taken && e.Share == "" {
		r.awaitLossMark(s)
	}
	if taken && e.Share != "" && r.groupsOnly {
		r.taker = s
	}
	if taken && e.Share != "" && r.origin != nil {
		// A refused message is not recorded, because the publisher sends it again.
		s.b.cluster.RecordGroupDelivery(e.Msg, e.Share)
	}
	return taken
}

// admit reports whether the session's phase and the store admit the message. If not, refused
// reports whether the publisher gets an error. The caller holds s.mu.
func (s *Session) admit(batch *Batch, e *core.Entry) (admitted, refused bool) {
	switch {
	case !s.phase.Lives():
		return false, false
	case e.Share != "" && s.isMoving():
		batch.memberMoving = true
		return false, false
	case e.Share != "" && s.queue.IsTooLarge(e, batch.nano):
		batch.passOver(metrics.DropTooLarge)
		return false, false
	case s.refuses(batch, e):
		batch.routed.Refuse(packets.ImplementationSpecificError)
		batch.routed.refusals++
		reason := metrics.DropStoreAway
		if s.b.journalOf(s.clientID).KVWriter().OnlyAtLimit() {
			reason = metrics.DropBacklogFull
		}
		s.b.drops.Refuse(s.dropOf(e, reason))
		return false, true
	case batch.takesFromEnded() || s.roomFor(batch, e):
		return true, false
	case e.Share != "":
		batch.passOverFull(s, metrics.DropBrokerFull)
	default:
		s.place.recordDropAtLimit(e)
		s.noteDrop(e, metrics.DropBrokerFull)
		batch.routed.awaitLossMark(s)
		s.b.drops.DropFor(batch.dropCause, e.QoS > 0, s.dropOf(e, metrics.DropBrokerFull))
	}
	return false, false
}

// take puts the message into the queue, or, depending on the phase, into a list of collected
// messages. The caller holds s.mu.
func (s *Session) take(batch *Batch, sub *Subscription, e *core.Entry, filter string) (taken bool) {
	r := &batch.routed
	if s.phase.Collects() {
		s.place.collectRouted(r, e, filter)
		r.storeFor(s) // during a failover, the journal waits until it is complete
		return true
	}
	e.SharesBody = s.sharesBody(batch, e)
	s.queue.Expire(e.Msg, batch.nano)
	switch {
	case batch.takesFromEnded() && !s.passesOver(batch, e.Msg):
		s.queue.PushUnlimited(*e)
	case s.queue.MayExceed(e.Msg, batch.nano):
		if pressure := s.queue.offerBeyond(e, batch.nano); pressure.Delay > 0 && r.QoS() > 0 {
			r.holdBack(sub, pressure, s.limits.WhenFull, true)
		}
	case e.Share != "" && s.passesOver(batch, e.Msg):
		batch.passOverFull(s, metrics.DropQueueFull)
		if s.system != nil && !s.system.isUnused() || s.isProtected() {
			batch.dropCause = limits.CauseOfQueue(s.clientID)
		}
		return false
	case s.dropsUnrefusable(r):
		s.dropped(e.Msg.TopicName, 0, metrics.DropQueueFull)
		return e.Share != "" // the group has had its turn
	case r.QoS() == 0: // a publisher of QoS 0 waits for no acknowledgement that could be delayed
		if !s.queue.Push(*e) {
			return false
		}
	default:
		pressure, taken := s.queue.Offer(e, batch.nano)
		if pressure.Full {
			r.holdBack(sub, pressure, s.limits.WhenFull, taken)
			if c := s.conn; c != nil {
				c.wakeReader() // it may wait in awaitAcks, before the acknowledgements
			}
		}
		if !taken {
			return false
		}
		s.queue.noteSurplus()
	}
	if r.isFromFailedNode() {
		s.place.markSeen(e, filter)
	}
	if s.stores(e) {
		r.storeFor(s)
		s.noteGrowth(e.Msg.Cost())
	}
	s.timeQueued(batch.nano)
	if s.replays != nil && e.Share == "" {
		s.holdLast(batch.nano)
	}
	if s.queue.DropsUnsent() {
		s.sendNow(batch.nano)
	}
	s.sendQueuedSoon(batch)
	return true
}
