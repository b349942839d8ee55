package engine

import (
	"context"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Interceptors can give a connection rewrites and subscriptions. Like the mount point, a rewrite
// exists only at the boundary to the client. It is applied first, and the mount point second.

// applyTopics gives the connection ConnectSettings.Topics, and rewrites its will, which is mounted
// already.
func (c *Conn) applyTopics(settings *ConnectSettings) error {
	if settings.Topics == nil {
		return nil
	}
	c.ensureExtras().topics = settings.Topics
	w := settings.Will
	if w == nil || c.outsideMount(w.TopicName) {
		return nil
	}
	w.TopicName = c.brokerTopic(w.TopicName[len(c.mount):])
	if c.outsideMount(w.TopicName) {
		return errWillOutsideMount
	}
	if topic, ok := w.Properties.ResponseTopic.Get(); ok && !c.outsideMount(topic) {
		w.Properties.ResponseTopic = packets.Some(topic[len(c.mount):])
		c.mountResponse(&w.Properties)
	}
	return nil
}

// brokerTopic returns the broker's name for a TopicName of the client.
func (c *Conn) brokerTopic(name string) string {
	name, _ = c.readExtras().topics.ToBroker(name)
	return c.mountTopic(name)
}

// brokerFilter returns the broker's filter for a TopicFilter of the client, and the Rewrite that
// has changed it, or nil.
func (c *Conn) brokerFilter(filter string) (string, *topics.Rewrite) {
	f, readsStream := naming.ParseStreamFilter(filter)
	if !readsStream || !c.b.system.HasStreams() || f.Tenant != "" ||
		topics.ValidateFilter(f.String()) != nil {
		return filterFor(filter, c.readExtras().topics, c.mount)
	}
	full, r := filterFor(f.Topics, c.readExtras().topics, c.mount)
	f.Tenant, f.Topics = naming.SplitTenant(full)
	return f.String(), r
}

// filterFor is brokerFilter. Invalid filters stay unchanged, and are refused later.
func filterFor(filter string, t *core.Topics, mount string) (string, *topics.Rewrite) {
	if t == nil && mount == "" || topics.ValidateFilter(filter) != nil {
		return filter, nil
	}
	share, shared, _ := topics.ParseShare(filter)
	if !shared {
		share.Filter = filter
	}
	inner, r := t.ToBrokerAndBack(share.Filter)
	return strings.TrimSuffix(filter, share.Filter) + mounted(mount, inner), r
}

// subscribeAsAsked is subscribe for a filter in the client's names, which it replaces.
func (c *Conn) subscribeAsAsked(ctx context.Context, p *packets.Subscription, ids []uint32,
	user []packets.UserProperty,
) (sub *Subscription, isNew bool, err error) {
	var r *topics.Rewrite
	p.TopicFilter, r = c.brokerFilter(p.TopicFilter)
	if r != nil {
		ids = append(slices.Clip(ids), core.MarkOf(r))
	}
	return c.subscribe(ctx, p, ids, user)
}

// beginGivenSubscriptions makes the subscriptions of ConnectSettings.Topics, and returns when all
// nodes know them. They are a SUBSCRIBE without a Packet Identifier, which gets no SUBACK.
func (c *Conn) beginGivenSubscriptions() {
	t := c.readExtras().topics
	if t == nil || len(t.Subscriptions) == 0 {
		return
	}
	p := &packets.Subscribe{Subscriptions: slices.Clone(t.Subscriptions)}
	if end := c.handleSubscribe(p); end != nil {
		c.logger().Error("an interceptor made an invalid subscription", "error", end.err)
		c.kick(closeReason{code: packets.ImplementationSpecificError})
		return
	}
	// finishSubscribes does this again, and handles an error.
	_ = c.b.commitSubscriptions((*waitContext)(c), c.subscribing.all()[0].made, c.durability)
}

// finishGivenSubscriptions sends their retained messages. The client cannot know that one has
// failed, so it is made to connect again, unless the subscription is refused permanently.
func (c *Conn) finishGivenSubscriptions() {
	if len(c.subscribing.all()) == 0 {
		return
	}
	answer := c.subscribing.all()[0].ack
	batch := c.b.NewBatch()
	defer batch.Release()
	batch.conn = c
	if c.finishSubscribes(batch) != nil ||
		slices.Contains(answer.ReasonCodes, packets.ServerUnavailable) ||
		slices.Contains(answer.ReasonCodes, packets.ImplementationSpecificError) {
		c.kick(closeReason{
			code: packets.ServerBusy, reason: "a subscription could not be made; connect again",
		})
	}
}

// TopicsOutlook says what the rewrites and subscriptions of a connection mean for a topic.
type TopicsOutlook struct {
	Published string // where a message goes that the client publishes to the topic
	Received  string // the name under which the client gets a message on the topic
	Given     bool   // the broker has made the subscription for the client
}

// TopicsOutlook is for a topic with the mount point, and the subscription with a filter, which may
// be "". The names are empty where no rewrite applies.
func (s *Session) TopicsOutlook(topic, filter string) (o TopicsOutlook) {
	s.lock()
	defer s.unlock()
	conn := s.queue.Conn()
	name, within := strings.CutPrefix(topic, conn.Mount)
	if conn.Topics == nil || !within {
		return o
	}
	if to, r := conn.Topics.ToBroker(name); r != nil {
		o.Published = mounted(conn.Mount, to)
	}
	if sub := s.subs.Get(filter); sub != nil && conn.Topics.ToClient(name, sub.ids()) != name {
		o.Received = conn.Topics.ToClient(name, sub.ids())
	}
	o.Given = slices.ContainsFunc(conn.Topics.Subscriptions, func(p packets.Subscription) bool {
		own, _ := filterFor(p.TopicFilter, conn.Topics, conn.Mount)
		return own == filter
	})
	return o
}
