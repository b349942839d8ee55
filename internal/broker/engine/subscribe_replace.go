package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// A consumer changes a filter by subscribing to the new one, and then unsubscribing from the old
// one. It must not miss a message that both match. But another node may have routed the message
// before it knew the new filter, so that only the old subscription can get it. Such an UNSUBSCRIBE
// therefore waits in two steps before it ends the subscription:
//
//  1. All nodes finish the messages that they have routed so far. Later ones match the new filter.
//  2. If the session is the last member of a group on this node, the other nodes stop choosing this
//     node, and their last messages for the group arrive. These would otherwise count as dropped.
//
// If a node does not answer in time, the subscription stays, and the consumer goes on. A client is
// told that its UNSUBSCRIBE has failed. The subscription of a system session ends later by itself.

// replacedBy returns the subscriptions of an UNSUBSCRIBE that must wait. These are all of a system
// session, whose successor may be another session. Of a client, they are those that overlap another
// subscription, if one of the two is shared.
func (c *Conn) replacedBy(filters []string) (replaced []*Subscription) {
	s := c.s
	s.lock()
	defer s.unlock()
	if c.b.cluster == nil || c.local == nil && s.shares == 0 {
		return nil
	}
	ending := make(map[*Subscription]bool)
	for _, filter := range filters {
		own, _ := c.brokerFilter(filter)
		if sub := s.subs.Get(own); sub != nil {
			ending[sub] = true
		}
	}
	for sub := range ending {
		if c.local != nil || s.hasSuccessor(sub, ending) {
			replaced = append(replaced, sub)
		}
	}
	return replaced
}

// hasSuccessor is the rule of replacedBy for a client. The caller holds s.mu.
func (s *Session) hasSuccessor(sub *Subscription, ending map[*Subscription]bool) bool {
	return s.subs.AnyOverlaps(sub.match(), func(other *Subscription) bool {
		return !ending[other] && (sub.shared || other.shared)
	})
}

// awaitReplaced takes the two steps, for up to routes.SubscribeTimeout. Afterwards the caller may
// end the subscriptions, unless there is an error, and calls stayInGroups in any case.
func (c *Conn) awaitReplaced(replaced []*Subscription) error {
	ctx, cancel := c.contextUntil(time.Now().Add(routes.SubscribeTimeout))
	defer cancel()
	resume := c.pauseGroups()
	defer resume()
	err := c.b.cluster.node.Settle(ctx)
	if err == nil {
		err = c.b.withdraw(ctx, replaced)
	}
	if err != nil && !c.s.isDetached(c) {
		c.b.log.Warn("a subscription stays, because messages for it may still be on their way",
			"client_id", c.clientID, "topic", replaced[0].filter, "error", err)
	}
	return err
}

// endWhenSettled takes the two steps without a deadline, and then ends those of the subscriptions
// that the session still has. The next connection of a session that has moved finds them again.
func (s *Session) endWhenSettled(replaced []*Subscription) {
	cl := s.b.cluster
	if cl.node.Settle(cl.Context()) != nil {
		return
	}
	defer s.b.stayInGroups(replaced)
	if s.b.withdraw(cl.Context(), replaced) != nil {
		return
	}
	s.Visit(func() {
		for _, sub := range replaced {
			if s.subs.Get(sub.filter) == sub && s.mayChange() == nil {
				s.endSubscription(sub)
			}
		}
	})
}

// stayInGroups undoes withdraw.
func (b *Broker) stayInGroups(subs []*Subscription) {
	for _, sub := range subs {
		b.setLeaving(sub, false)
	}
}

// withdraw is the second step.
func (b *Broker) withdraw(ctx context.Context, subs []*Subscription) error {
	for _, sub := range subs {
		b.setLeaving(sub, true)
	}
	if err := b.cluster.AwaitRoutes(ctx, subs); err != nil {
		return err
	}
	if err := b.cluster.node.FlushPeers(ctx); err != nil {
		return err
	}
	return b.cluster.node.Settle(ctx) // a message that has arrived may still wait in a relay
}

// setLeaving records whether a subscription is about to leave its group, if it is in one.
func (b *Broker) setLeaving(sub *Subscription, leaving bool) {
	g := b.groups.Get(sub.filter)
	if g == nil {
		return
	}
	g.members.SetLeaving(placeOf(sub), leaving)
	b.cluster.routes.Refresh(sub.filter)
}

// announced is Count for the other nodes. They are not told of a last member that is leaving.
func (g *Group) announced() fsm.Members {
	if g != nil && g.members.HasOnlyLeaver() {
		return fsm.Members{}
	}
	return g.Count()
}
