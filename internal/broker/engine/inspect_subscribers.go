package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/broker/view"
)

// SubscribersOf returns the sorted ClientIDs of the sessions on this node that have a subscription
// for a topic. ok is false if there are more than most, or if the indexes may lack some.
func (b *Broker) SubscribersOf(topic string, most int) (ids []string, ok bool) {
	if b.adoptionFor(topic) != nil {
		return nil, false
	}
	b.sessions.mu.RLock() // no subscription moves between the indexes meanwhile
	targets := b.index.AppendMatches(nil, topic)
	b.sessions.absent.Match(topic, func(p chunks.Pair) bool {
		ids = append(ids, p.Member)
		return len(ids) <= most
	})
	b.sessions.mu.RUnlock()
	add := func(subs ...*Subscription) {
		for _, sub := range subs {
			if sub.s != nil && len(ids) <= most {
				ids = append(ids, sub.s.clientID)
			}
		}
	}
	for _, t := range targets {
		switch t := t.(type) {
		case *Subscription:
			add(t)
		case *Group:
			add(t.members.All()...)
		}
	}
	if len(ids) > most {
		return nil, false
	}
	slices.Sort(ids)
	return slices.Compact(ids), true
}

// SubscriptionsAfter is Subscriptions for a limited number of those whose filters follow after.
func (s *Session) SubscriptionsAfter(after string, limit int, keep func(filter, match string) bool,
) (list []view.ClientSubscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub := range s.subs.From(after) {
		if len(list) == limit {
			break
		}
		if sub.filter != after && keep(sub.filter, sub.match()) && s.exists() {
			list = append(list, sub.describe())
		}
	}
	return list
}
