package mqtt

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// subscriptions returns what the bridge subscribes to on the other broker. It leaves out a rule if
// another one brings its messages with at least its QoS, because they might otherwise come twice.
func (b *Bridge) subscriptions() (subs []packets.Subscription) {
	for i := range b.in.routes {
		if b.in.isCovered(i) {
			continue
		}
		s := packets.Subscription{TopicFilter: b.in.routes[i].filter, QoS: b.in.routes[i].rule.QoS}
		if b.cfg.Version >= packets.V5 {
			s.NoLocal, s.RetainAsPublished = true, true
			// With QoS 0 the session has missed changes, so it needs the retained messages again.
			if s.QoS > 0 {
				s.RetainHandling = 1
			}
		}
		subs = append(subs, s)
	}
	return subs
}

// anyTopic turns a TopicFilter into a TopicName that it matches.
var anyTopic = strings.NewReplacer("+", "x", "#", "x")

// isCovered reports whether another rule brings all messages of rule i, with at least its QoS. Of
// rules that cover each other, the first one counts.
func (r *router) isCovered(i int) bool {
	covers := func(a, b int) bool {
		return r.routes[a].rule.QoS >= r.routes[b].rule.QoS &&
			topics.Covers(r.routes[a].filter, r.routes[b].filter)
	}
	for other := range r.index.For(anyTopic.Replace(r.routes[i].filter)) {
		if covers(other, i) && (other < i || !covers(i, other)) {
			return true
		}
	}
	return false
}

// crossesBothWays reports whether a topic of the other broker is in a rule of each direction.
func (b *Bridge) crossesBothWays() bool {
	for i := range b.out.routes {
		out := b.out.routes[i].otherFilter
		for in := range b.in.index.For(out) {
			if topics.Overlap(out, b.in.routes[in].filter) {
				return true
			}
		}
	}
	return false
}

// longestBacklog is how long a backlog may delay the subscriptions.
const longestBacklog = time.Minute

// awaitBacklog returns when the other broker has the messages that have waited for it. The bridge
// subscribes only then, because the answer has the other broker's retained messages, and outdated
// ones would replace those of this broker.
func (c *crossing) awaitBacklog(ctx context.Context) {
	if !c.b.crossesBothWays() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, longestBacklog)
	defer cancel()
	connected := time.Now()
	poll(ctx, func() bool {
		return !c.hasBacklog(connected, func(string) bool { return true }) &&
			!c.uplink.hasLooseBefore(connected)
	})
}
