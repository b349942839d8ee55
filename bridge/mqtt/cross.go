package mqtt

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/deadletter"
	"github.com/shoalmq/shoal/bridge/internal/inbound"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// router has the rules of one direction.
type router struct {
	rules []Rule
	ways  []way // of each rule
	index filterlist.Index
}

// way is a Rule as one side sees it.
type way struct{ filter, prefix, otherPrefix string }

func outwards(r *Rule) way { return way{r.local(), r.LocalPrefix, r.RemotePrefix} }
func inwards(r *Rule) way  { return way{r.remote(), r.RemotePrefix, r.LocalPrefix} }

func newRouter(rules []Rule, wayOf func(*Rule) way) router {
	ways := make([]way, len(rules))
	for i := range rules {
		ways[i] = wayOf(&rules[i])
	}
	index := filterlist.New(len(ways), func(i int) string { return ways[i].filter })
	return router{rules, ways, index}
}

// route returns the topic of a message on the other side, and the rule that applies. rule is nil if
// none matches.
func (r *router) route(topic string) (there string, rule *Rule) {
	for i := range r.index.For(topic) {
		w := &r.ways[i]
		if rest, has := strings.CutPrefix(topic, w.prefix); has && topics.Match(w.filter, topic) {
			return w.otherPrefix + rest, &r.rules[i]
		}
	}
	return "", nil
}

// send forwards messages from this broker to the other one.
func (c *crossing) send(ctx context.Context, sub *shoal.Subscription) error {
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		if !c.inbound.Resend(ctx, &m) {
			c.sendOne(&m)
		}
	}
}

func (c *crossing) sendOne(m *shoal.Message) {
	c.backlog.note(m)
	topic, rule := c.b.out.route(m.TopicName)
	if rule == nil && m.Forwarded() {
		topic = m.TopicName
		rule = &Rule{QoS: 1}
	}
	_, resent := m.Refusal()
	switch {
	case rule == nil && resent:
		c.h.SetAside(m, shoal.Refusal{Reason: "no rule of Out matches the topic any more"})
		m.Acknowledge()
		return
	case rule == nil: // the subscription belongs to a rule that was removed
		m.Acknowledge()
		return
	case topics.ValidateName(topic) != nil:
		deadletter.SetAside(c.ctx, c.h, deadletter.TopicOf(c.h.Name()), m, shoal.Refusal{
			Reason: fmt.Sprintf("the topic for the other broker is invalid: %.200q", topic),
		})
		return
	case c.b.marks.wentOut(&m.Properties) || hops(&m.Properties) >= MaxHops:
		c.warnOfLoop(m.TopicName)
		m.Refuse()
		return
	}
	qos := min(rule.QoS, m.QoS)
	out := c.outgoing(m, topic, qos)
	if qos == 0 {
		if !c.remote.PublishQoS0(out, m.Retain) {
			c.h.Drop(m.TopicName, 0, shoal.DropOffline)
			m.Refuse() // which does not count QoS 0 as dropped, and not as delivered
			return
		}
		if m.Retain {
			c.overtaken.note(m, true)
		}
		m.Acknowledge()
		return
	}
	c.publish(&sending{m: m, out: out, qos: qos})
}

// outgoing returns the message for the other broker.
func (c *crossing) outgoing(m *shoal.Message, topic string, qos packets.QoS) *session.Message {
	out := &session.Message{TopicName: topic, Payload: m.Payload, QoS: qos, Retain: m.Retain}
	if c.b.cfg.Version < packets.V5 {
		return out
	}
	out.Properties = session.ForwardedProperties(&m.Properties)
	if out.Properties == nil {
		out.Properties = new(packets.Properties)
	}
	addMark(out.Properties, c.b.marks.out)
	if v, ok := m.Properties.MessageExpiryInterval.Get(); ok {
		out.Expires = time.Now().Add(time.Duration(v) * time.Second).UnixNano()
	}
	return out
}

// receive forwards a message from the other broker to this one.
func (c *crossing) receive(p *packets.Publish, accepted func(error)) {
	topic, rule := c.b.in.route(p.TopicName)
	before := c.b.marks.wasHere(&p.Properties)
	switch {
	case before && p.Retain:
		// mosquitto answers a SUBSCRIBE with the bridge's own retained messages
		accepted(nil)
		return
	case rule == nil: // the subscription belongs to a rule that was removed
		c.h.Drop(p.TopicName, p.QoS, shoal.DropRefused)
		accepted(nil)
		return
	case before || hops(&p.Properties) >= MaxHops:
		c.warnOfLoop(topic)
		c.h.Drop(cmp.Or(topic, p.TopicName), p.QoS, shoal.DropRefused)
		accepted(nil)
		return
	}
	m := shoal.Message{
		TopicName: topic, Payload: p.Payload, QoS: min(rule.QoS, p.QoS), Retain: p.Retain,
		Properties: p.Properties,
	}
	m.Properties.SubscriptionIdentifiers = nil
	if c.b.cfg.Version >= packets.V5 {
		addMark(&m.Properties, c.b.marks.in)
	}
	tenant, _ := shoal.SplitTenant(rule.local()) // a wildcard there equals no tenant of a topic
	from := inbound.Origin{Tenant: tenant, Place: func() string { return "topic " + p.TopicName }}
	isReliable := m.QoS > 0
	c.inbound.Publish(c.inBurst, m, from, func(err error) {
		if err == nil {
			c.progress.Store(true)
		}
		if err == nil && isReliable {
			c.hasTaken.Store(true)
		}
		accepted(err)
	})
}
