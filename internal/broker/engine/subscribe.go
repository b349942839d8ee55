package engine

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// pendingSubscribe is a SUBSCRIBE whose subscriptions exist on this node, but may not be known to
// the other nodes yet. An UNSUBSCRIBE waits in the same list, so that the answers keep their order.
type pendingSubscribe struct {
	p     *packets.Subscribe
	ack   *packets.SubAck
	made  []*Subscription // nil for refused subscriptions
	isNew []bool
	// unsubscribe is set for an UNSUBSCRIBE, and then no other field is.
	unsubscribe *pendingUnsubscribe
}

// handleSubscribe creates the subscriptions of a SUBSCRIBE. finishSubscribes sends the SUBACK,
// for all SUBSCRIBEs that have arrived together, since they need only one wait for the other
// nodes.
func (c *Conn) handleSubscribe(p *packets.Subscribe) *connEnd {
	ids, err := c.b.caps.SubscriptionIDs(p)
	if err != nil {
		return c.protocolEnd(err)
	}
	for _, sub := range p.Subscriptions {
		if _, shared, _ := topics.ParseShare(sub.TopicFilter); shared && sub.NoLocal {
			return c.protocolEnd(&packets.Error{
				Code: packets.ProtocolError, Packet: packets.TypeSubscribe, Field: "No Local",
				Problem: "must not be set for a shared subscription", Clause: "MQTT-3.8.3-4",
			})
		}
	}
	ctx, cancel := c.contextUntil(time.Now().Add(routes.SubscribeTimeout))
	defer cancel()
	n := len(p.Subscriptions)
	c.readExtras().admission.PrepareSubscribe(ctx, n)
	ps := pendingSubscribe{
		p: p, ack: &packets.SubAck{
			PacketID:    p.PacketID,
			ReasonCodes: make([]packets.ReasonCode, n),
		},
		made: make([]*Subscription, n), isNew: make([]bool, n),
	}
	for i := range p.Subscriptions {
		c.hintAtShare(ps.ack, p.Subscriptions[i].TopicFilter)
		ps.made[i], ps.isNew[i], err = c.subscribeAsAsked(ctx, &p.Subscriptions[i], ids,
			p.Properties.UserProperties)
		if err == nil {
			ps.ack.ReasonCodes[i] = packets.ReasonCode(ps.made[i].qos)
			continue
		}
		ps.made[i] = nil
		c.refuseSubscription(&ps, i, err, packets.UnspecifiedError)
		c.revokeIfRefused(p.Subscriptions[i].TopicFilter, err)
	}
	c.subscribing.add(ps)
	return nil
}

func (c *Conn) refuseSubscription(ps *pendingSubscribe, i int, err error,
	otherwise packets.ReasonCode,
) {
	ps.ack.ReasonCodes[i] = errs.ReasonCodeOf(err, otherwise)
	c.s.recordRefusal(ps.p.Subscriptions[i].TopicFilter, ps.ack.ReasonCodes[i], err)
	c.b.log.Debug("subscription refused", "client_id", c.clientID,
		"topic", ps.p.Subscriptions[i].TopicFilter, "error", err)
	if reason := errs.ReasonStringOf(err); reason != "" && !c.quiet {
		ps.ack.Properties.ReasonString = packets.Some(reason)
	}
}

// finishSubscribes waits until all nodes know the new subscriptions (guarantee 1) and the ended
// ones, and sends the SUBACKs and UNSUBACKs.
func (c *Conn) finishSubscribes(batch *Batch) *connEnd {
	if len(c.subscribing.all()) == 0 {
		return nil
	}
	pending := c.subscribing.all()
	batch.Flush() // commitSubscriptions may take long
	resume := c.pauseGroups()
	defer resume()
	var all []*Subscription
	for i := range pending {
		all = append(all, pending[i].made...)
	}
	c.s.markRetainedPending(pending)
	err := c.b.commitSubscriptions((*waitContext)(c), all, c.durability)
	if err == nil && c.s.markRetainedPending(pending) { // this node has only now got the first one
		err = c.b.commitSubscriptions((*waitContext)(c), all, c.durability)
	}
	if err != nil {
		for i := range pending {
			c.rollBackSubscribe(&pending[i], err)
		}
	}
	if err := c.commitUnsubscribes(pending); err != nil {
		return &connEnd{code: packets.ImplementationSpecificError, err: err, notify: true}
	}
	lastNumber := c.b.retainedSoFar((*waitContext)(c), all)
	if c.s.isDetached(c) {
		return takenOver()
	}
	c.subscribing.release()
	batch.unanswered = nil
	batch.nano = c.b.Nano() // retained messages have aged during the wait
	for i := range pending {
		ps := &pending[i]
		if ps.unsubscribe != nil {
			c.appendPacket(ps.unsubscribe.ack)
			batch.markDirty(c)
			continue
		}
		c.s.sendRetained(batch, ps.made, ps.isNew, lastNumber, func() {
			if ps.p.PacketID != 0 { // see beginGivenSubscriptions
				c.appendPacket(ps.ack)
			}
		})
		batch.markDirty(c)
		c.observeSubscribed(ps)
	}
	return nil
}

// rollBackSubscribe removes subscriptions that could not be stored or announced.
func (c *Conn) rollBackSubscribe(ps *pendingSubscribe, err error) {
	for i, sub := range ps.made {
		if sub == nil {
			continue
		}
		c.refuseSubscription(ps, i, err, packets.ImplementationSpecificError)
		sub.skipRetained(ps.isNew[i])
		if ps.isNew[i] {
			c.s.unsubscribe(sub.filter)
		}
		ps.made[i] = nil
	}
}

// abandonSubscribes is called when the connection has ended. It sends no more retained messages for
// SUBSCRIBEs without a SUBACK.
func (c *Conn) abandonSubscribes() {
	for _, ps := range c.subscribing.all() {
		for j, sub := range ps.made {
			if sub != nil {
				sub.skipRetained(ps.isNew[j])
			}
		}
	}
	c.subscribing.release()
}

func (c *Conn) observeSubscribed(ps *pendingSubscribe) {
	if c.local != nil || c.b.hooks.Subscribed == nil {
		return
	}
	var made []packets.Subscription
	for i, sub := range ps.made {
		if sub != nil {
			made = append(made, ps.p.Subscriptions[i])
		}
	}
	c.b.hooks.Subscribed(c.info(), ps.p.PacketID, made)
}

func (c *Conn) observeUnsubscribed(packetID uint16, gone []*Subscription) {
	if c.local != nil || c.b.hooks.Unsubscribed == nil {
		return
	}
	filters := make([]string, 0, len(gone))
	for _, sub := range gone {
		filters = append(filters, sub.filter)
	}
	c.b.hooks.Unsubscribed(c.info(), packetID, filters)
}

// subscribe creates one subscription. isNew reports that the session had none with this filter.
//
// The place of a check decides for whom it holds:
//
//   - Broker.parseSubscription: for all, and it removes stored subscriptions when they are read.
//   - limits.Set.CheckSubscription: for a new SUBSCRIBE, also on a local connection.
//   - access.Control.CheckFilter: for a new SUBSCRIBE, but not on a local connection; for an
//     operator's subscription; and for an explanation.
//   - access.Control.Authorize: for these three, and for each later check; see auth_check.go.
//   - Session.subscribe: under the session's lock, even when the session is restored or moves.
func (c *Conn) subscribe(ctx context.Context, p *packets.Subscription, ids []uint32,
	user []packets.UserProperty,
) (sub *Subscription, isNew bool, err error) {
	sub, err = c.b.parseSubscription(c.clientID, p, ids)
	if err != nil {
		return nil, false, err
	}
	isSetting := c.local != nil && naming.IsQueueSetting(p.TopicFilter)
	if err := c.b.limits.CheckSubscription(p, user); err != nil && !isSetting {
		return nil, false, err
	}
	d := decision{asked: true, epoch: c.b.access.Epoch().Now()}
	if c.local == nil {
		err := c.maySubscribe(ctx, p, sub, user, &d.Restriction)
		if c.b.system.HasStreams() {
			sub.setCursor(c.s.takePrepared())
		}
		if err != nil {
			return nil, false, err
		}
	}
	if c.b.isStoreFailing(c.s.clientID) && c.s.checkPersistent() {
		return nil, false, errCannotStoreSubscription
	}
	if c.bridge && !sub.shared {
		// as mosquitto does for bridges: this avoids loops and keeps the RETAIN flag, and a bridge
		// that has lost its retained messages gets them back
		sub.noLocal = true
		sub.retainAsPublished = true
		sub.ownRetained = true
	}
	sub.s = c.s
	isNew, err = c.s.subscribe(sub, d)
	if err != nil {
		return nil, false, err
	}
	return sub, isNew, nil
}

// maySubscribe asks the Authorizer and the interceptors. Interceptors may reduce the QoS.
func (c *Conn) maySubscribe(ctx context.Context, p *packets.Subscription, sub *Subscription,
	user []packets.UserProperty, r *access.Restriction,
) error {
	control := &c.b.access
	if err := control.CheckFilter(c.clientID, c.mount, sub.filter, c.principal); err != nil {
		return err
	}
	request := control.SubscribeRequest(c.clientID, c.principal, sub.filter, sub.qos, r)
	if err := control.Authorize(ctx, &request); err != nil {
		return deniedError{errs.WithCode(err, packets.NotAuthorized)}
	}
	if c.b.hooks.InterceptSubscribe != nil {
		qos, err := c.b.hooks.InterceptSubscribe(ctx, c.info(), *p, user)
		if err != nil {
			return errs.WithCode(err, packets.NotAuthorized)
		}
		sub.qos = min(sub.qos, qos)
	}
	return nil
}

// commitSubscriptions returns when the subscriptions are stored, if their sessions are durable, and
// all nodes that serve clients know them. The retained messages can then be looked up.
func (b *Broker) commitSubscriptions(ctx context.Context, subs []*Subscription, d ack.Durability,
) error {
	var durable []string // the Spaces of the sessions
	some, retained := false, false
	for _, sub := range subs {
		if sub != nil {
			some = true
			retained = retained || sub.retainedDedup.Load() != nil
			if sub.s != nil {
				sub.s.lock()
				if sub.s.durable {
					durable = append(durable, sessionkv.Space(sub.s.clientID))
				}
				sub.s.unlock()
			}
		}
	}
	if !some {
		return nil
	}
	if durable != nil {
		flushing, cancel := context.WithTimeout(ctx, routes.SubscribeTimeout)
		err := b.journalOfSpaces(durable...).flush(flushing, d)
		cancel()
		if err != nil {
			return err
		}
	}
	if b.cluster == nil {
		return nil
	}
	if err := b.cluster.AwaitRoutes(ctx, subs); err != nil || !retained {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, routes.SubscribeTimeout)
	defer cancel()
	return b.cluster.rounds.AwaitRetained(ctx)
}

// isDetached reports whether c is no longer the session's connection.
func (s *Session) isDetached(c *Conn) bool {
	s.lock()
	defer s.unlock()
	return !s.serves(c)
}

// pendingUnsubscribe is an UNSUBSCRIBE whose subscriptions have ended on this node.
type pendingUnsubscribe struct {
	ack  *packets.UnsubAck
	gone []*Subscription
}

// noteUnanswered records the filters of the last pending SUBSCRIBE, which waits for its SUBACK.
func (batch *Batch) noteUnanswered(pending []pendingSubscribe) {
	if batch.unanswered == nil {
		batch.unanswered = make(map[string]bool)
	}
	for _, sub := range pending[len(pending)-1].made {
		if sub != nil {
			batch.unanswered[sub.filter] = true
		}
	}
}

// handleUnsubscribe ends the subscriptions of an UNSUBSCRIBE. finishSubscribes sends the UNSUBACK.
func (c *Conn) handleUnsubscribe(batch *Batch, p *packets.Unsubscribe) *connEnd {
	isUnanswered := func(filter string) bool {
		own, _ := c.brokerFilter(filter)
		return batch.unanswered[own]
	}
	replaced := c.replacedBy(p.TopicFilters)
	// A subscription gets its SUBACK and its retained messages before it ends, or replaces another.
	if replaced != nil || slices.ContainsFunc(p.TopicFilters, isUnanswered) {
		if end := c.finishSubscribes(batch); end != nil {
			return end
		}
	}
	var staying []*Subscription
	if replaced != nil {
		batch.Flush() // other nodes may wait for it
		err := c.awaitReplaced(replaced)
		defer c.b.stayInGroups(replaced)
		switch {
		case c.s.isDetached(c):
			return takenOver()
		case err == nil:
		case c.version != packets.V5: // its UNSUBACK cannot tell of a failure
			return &connEnd{code: packets.ServerUnavailable, err: err}
		case c.local != nil:
			c.b.cluster.Spawn(func() { c.s.endWhenSettled(replaced) })
			fallthrough
		default:
			staying = replaced
		}
		batch.nano = c.b.Nano()
	}
	ack := &packets.UnsubAck{
		PacketID:    p.PacketID,
		ReasonCodes: make([]packets.ReasonCode, len(p.TopicFilters)),
	}
	var gone []*Subscription
	for i, filter := range p.TopicFilters {
		own, _ := c.brokerFilter(filter)
		if slices.ContainsFunc(staying, func(sub *Subscription) bool { return sub.filter == own }) {
			ack.ReasonCodes[i] = packets.ImplementationSpecificError
			continue
		}
		switch sub := c.s.unsubscribe(own); {
		case topics.ValidateFilter(filter) != nil:
			ack.ReasonCodes[i] = packets.TopicFilterInvalid
		case sub == nil:
			ack.ReasonCodes[i] = packets.NoSubscriptionExisted
		default:
			gone = append(gone, sub)
		}
	}
	c.observeUnsubscribed(p.PacketID, gone)
	c.subscribing.add(pendingSubscribe{unsubscribe: &pendingUnsubscribe{ack, gone}})
	return nil
}

// commitUnsubscribes returns when the other nodes and the store know of the pending UNSUBSCRIBEs.
func (c *Conn) commitUnsubscribes(pending []pendingSubscribe) error {
	var gone []*Subscription
	some := false
	for _, ps := range pending {
		if ps.unsubscribe != nil {
			some = true
			gone = append(gone, ps.unsubscribe.gone...)
		}
	}
	if !some {
		return nil
	}
	ctx, cancel := c.contextUntil(time.Now().Add(routes.SubscribeTimeout))
	defer cancel()
	c.b.cluster.awaitUnsubscribed(ctx, gone...)
	return c.s.flushJournal(ctx, c.durability)
}

func (s *Session) flushJournal(ctx context.Context, d ack.Durability) error {
	s.lock()
	durable := s.durable
	s.unlock()
	if durable {
		if err := s.b.journalOf(s.clientID).flush(ctx, d); err != nil {
			return err
		}
	}
	if s.place.IsOutdated() { // see isValid
		return membership.ErrEvicted
	}
	return nil
}

const shareHint = "this is an ordinary filter here; a shared subscription is $share/GROUP/FILTER, " +
	"with $share in lower case"

// hintAtShare tells the client, and once the log, of a filter that other brokers take for a shared
// subscription. It is valid [MQTT-4.8.2-1], but nobody publishes there.
func (c *Conn) hintAtShare(ack *packets.SubAck, filter string) {
	first, _, _ := strings.Cut(filter, "/")
	if first == "$share" || !strings.EqualFold(first, "$share") && first != "$queue" {
		return
	}
	if !c.quiet && !ack.Properties.ReasonString.Set {
		ack.Properties.ReasonString = packets.Some(first + "/…: " + shareHint)
	}
	if !c.b.hintedShare.Swap(true) {
		c.logger().Warn("a subscription is not shared, and will probably get nothing",
			"topic", filter[:min(len(filter), 200)], "remedy", shareHint)
	}
}
