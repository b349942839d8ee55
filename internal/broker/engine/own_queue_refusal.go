package engine

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A message for which one of the broker's own queues has no room is refused by the node of its
// publisher, before any subscriber gets it, as with a full disk. That node knows the full queues of
// the others from node/fullqueues.go, and the tenants' counts from package tenancy. Both come a
// little late, so a queue still takes what was accepted meanwhile; see minHeadroom.

var (
	errQueueFull = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "a queue of the server has no room for the message; publish again later",
	}
	errTenantFull = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "as many messages wait in the server as your tenant may have; publish again later",
	}
)

// fullQueueFor returns the ClientID of a full queue that refuses the routed message, or "".
func (b *Broker) fullQueueFor(batch *Batch, byHandler bool) string {
	if b.own.full.Load() == 0 {
		return ""
	}
	return b.findFullQueue(batch, byHandler)
}

func (b *Broker) findFullQueue(batch *Batch, byHandler bool) string {
	r := &batch.routed
	if r.QoS() == 0 || r.packet.QoS == 0 {
		return ""
	}
	// A bridge does not get its own messages. It could not empty its queue if they were refused.
	isPublisher := func(clientID string) bool {
		clientID, _, _ = strings.Cut(clientID, "@")
		return clientID == r.publisher
	}
	if index := b.own.elsewhere.Load(); index != nil {
		for _, q := range index.AppendMatches(nil, r.packet.TopicName) {
			if (!byHandler || !q.HasReserve) && !isPublisher(q.ClientID) {
				return q.ClientID
			}
		}
	}
	batch.match()
	for _, t := range batch.matches {
		var subs []*Subscription
		switch t := t.(type) {
		case *Subscription:
			subs = append(subs, t)
		case *Group:
			t.mu.Lock()
			subs = slices.Clone(t.members)
			t.mu.Unlock()
		}
		for _, sub := range subs {
			s := sub.s
			if s != nil && sub.qos > 0 && s.isFullFor(byHandler) && !isPublisher(s.clientID) {
				return s.clientID
			}
		}
	}
	return ""
}

// isFullFor reports whether the session has no room for a message.
func (s *Session) isFullFor(byHandler bool) bool {
	if s.own == nil {
		return false
	}
	s.lock()
	defer s.mu.Unlock()
	return s.own.full && (!byHandler || !s.own.hasReserve)
}

// FullQueue is a queue that refuses the messages which match its filters.
type FullQueue struct {
	ClientID string
	Filters  []string
	// HasReserve says that it still takes the messages of handlers; see own_queue_handlers.go.
	HasReserve bool
}

// FullQueues returns those of this node, sorted by ClientID.
func (b *Broker) FullQueues() (list []FullQueue) {
	for _, s := range b.own.all() {
		s.Visit(func() {
			if !s.own.full {
				return
			}
			q := FullQueue{ClientID: s.clientID, HasReserve: s.own.hasReserve}
			for sub := range s.subs.All() {
				if sub.qos > 0 {
					q.Filters = append(q.Filters, sub.match())
				}
			}
			list = append(list, q)
		})
	}
	slices.SortFunc(list, func(x, y FullQueue) int {
		return strings.Compare(x.ClientID, y.ClientID)
	})
	return list
}

// FullQueuesChanged returns a channel that has an element when a queue has become full, or has room
// again.
func (b *Broker) FullQueuesChanged() chan struct{} { return b.own.changed }

// SetFullElsewhere tells the broker the full queues of all other nodes.
func (b *Broker) SetFullElsewhere(list []FullQueue) {
	var index *topics.Index[*FullQueue]
	if len(list) > 0 {
		index = topics.NewIndex[*FullQueue]()
		b.own.full.Add(1)
	}
	for _, q := range list {
		for _, filter := range q.Filters {
			index.Add(filter, &q)
		}
	}
	if b.own.elsewhere.Swap(index) != nil {
		b.own.full.Add(-1)
	}
}

// dropRefused reports a message that was refused because of a limit. Its publisher still has it.
func (b *Broker) dropRefused(publisher, topic string, qos packets.QoS, why cause) {
	b.dropFor(why, false, metrics.DroppedEvent{
		ClientID: publisher, TopicName: strings.Clone(topic), QoS: qos,
		Reason: metrics.DropBacklogFull,
	})
	b.counters.CountRefusal(metrics.DropBacklogFull)
}

// refuseForQueue answers a PUBLISH that the full queue of a session refuses.
func (c *Conn) refuseForQueue(batch *Batch, p *packets.Publish, clientID string) *connEnd {
	c.b.dropRefused(c.clientID, p.TopicName, p.QoS, cause{causeOwnQueue, clientID})
	return c.answerUnstored(batch, p, errQueueFull)
}

// refuseForTenant answers a PUBLISH of a tenant that has too much waiting.
func (c *Conn) refuseForTenant(batch *Batch, p *packets.Publish, a *quota.Account) *connEnd {
	a.TurnAway()
	c.b.dropRefused(c.clientID, p.TopicName, p.QoS, causeOf(a, true))
	return c.answerUnstored(batch, p, errTenantFull)
}

// checkOwnQueues returns an error if a message of the program or of a bridge is refused. A bridge
// or a handler is not refused for one tenant, because the messages of the others would wait.
func (b *Broker) checkOwnQueues(batch *Batch, byHandler bool) error {
	r := &batch.routed
	topic := r.packet.TopicName
	if clientID := b.fullQueueFor(batch, byHandler); clientID != "" {
		b.dropRefused(r.publisher, topic, r.QoS(), cause{causeOwnQueue, clientID})
		return errQueueFull
	}
	if r.QoS() == 0 || byHandler || strings.HasPrefix(r.publisher, BridgePrefix) {
		return nil
	}
	a := b.accountOfTopic(topic)
	if a == nil || !a.RefusesPublishers() {
		return nil
	}
	a.TurnAway()
	b.dropRefused(r.publisher, topic, r.QoS(), causeOf(a, true))
	return &errs.Error{
		ReasonCode: errTenantFull.ReasonCode,
		Reason: fmt.Sprintf("the tenant %q is at its limit of queued bytes; publish again later",
			a.Tenant()),
	}
}

// accountOfTopic returns the account of the tenant of a topic, or nil if it has none.
func (b *Broker) accountOfTopic(topic string) *quota.Account {
	tenant, _ := tenancy.Split(topic)
	if tenant == "" {
		return nil
	}
	return b.totals.Find(tenant)
}

// IsFarOverLimit reports whether the tenant of a topic has twice its limit waiting. A message that
// cannot be refused is dropped then, so that the tenant cannot fill the queues with such messages.
func (b *Broker) IsFarOverLimit(topic string) bool {
	a := b.accountOfTopic(topic)
	return a != nil && a.IsFarOver()
}

// DropAtTenantLimit reports a message that was dropped because of IsFarOverLimit.
func (b *Broker) DropAtTenantLimit(clientID, topic string, qos packets.QoS) {
	tenant, _ := tenancy.Split(topic)
	b.dropFor(cause{causeTenant, tenant}, qos > 0, metrics.DroppedEvent{
		ClientID: clientID, TopicName: topic, QoS: qos, Reason: metrics.DropBrokerFull,
	})
}
