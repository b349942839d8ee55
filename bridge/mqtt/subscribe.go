package mqtt

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// subscriptions returns what the bridge subscribes to on the other broker. It leaves out a rule if
// another one brings its messages with at least its QoS, because they might otherwise come twice.
func (b *Bridge) subscriptions() (subs []packets.Subscription) {
	for i, rule := range b.in.rules {
		if b.in.isCovered(i) {
			continue
		}
		s := packets.Subscription{TopicFilter: b.in.ways[i].filter, QoS: rule.QoS}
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
		return r.rules[a].QoS >= r.rules[b].QoS && topics.Covers(r.ways[a].filter, r.ways[b].filter)
	}
	for other := range r.index.For(anyTopic.Replace(r.ways[i].filter)) {
		if covers(other, i) && (other < i || !covers(i, other)) {
			return true
		}
	}
	return false
}

// crossesBothWays reports whether a topic of the other broker is in a rule of each direction.
func (b *Bridge) crossesBothWays() bool {
	for i := range b.cfg.Out {
		out := b.cfg.Out[i].remote()
		for in := range b.in.index.For(out) {
			if topics.Overlap(out, b.in.ways[in].filter) {
				return true
			}
		}
	}
	return false
}

const (
	// backlogPause is the time within which the session delivers the next part of a backlog.
	backlogPause = 100 * time.Millisecond
	// longestBacklog is how long a backlog may delay the subscriptions.
	longestBacklog = time.Minute
)

// backlog follows the messages that had arrived before the present connection.
type backlog struct {
	connected atomic.Int64  // Unix nanoseconds
	taken     atomic.Uint64 // the number of such messages that the session has delivered
}

// note is called for each message from the session.
func (b *backlog) note(m *shoal.Message) {
	if m.Time().UnixNano() < b.connected.Load() {
		b.taken.Add(1)
	}
}

// awaitBacklog returns when the other broker has the messages that have waited for it. The bridge
// subscribes only then, because the answer has the other broker's retained messages, and outdated
// ones would replace those of this broker.
func (c *crossing) awaitBacklog(ctx context.Context) {
	if !c.b.crossesBothWays() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, longestBacklog)
	defer cancel()
	c.backlog.connected.Store(time.Now().UnixNano())
	more := c.remote.Flush(ctx)
	for more {
		before := c.backlog.taken.Load()
		if !syncx.Sleep(ctx, backlogPause) {
			return
		}
		if c.fruitless == 0 {
			c.problems.Clear(partRemote) // messages cross again
		}
		c.remote.Flush(ctx)
		more = c.backlog.taken.Load() != before
	}
}
