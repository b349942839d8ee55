package engine

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/broker/monitor"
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
	return sortedSubscribers(ids, targets, most)
}

// SubscribersCoveredBy is SubscribersOf for the subscriptions that a TopicFilter covers. It may
// return further ClientIDs. ok is also false if it would have to look at more than most filters.
func (b *Broker) SubscribersCoveredBy(filter string, most int) (ids []string, ok bool) {
	var targets []target
	steps := 0
	for _, pattern := range []string{filter, "$share/+/" + filter} {
		for name := b.nextFilter(""); name != ""; steps++ {
			next, fits := seekFitting(pattern, name)
			if fits {
				b.sessions.mu.RLock() // no subscription moves between the indexes meanwhile
				targets = b.index.AppendValues(targets, name)
				b.sessions.absent.Members(name)(func(p chunks.Pair) bool {
					ids = append(ids, p.Member)
					return len(ids) <= most
				})
				b.sessions.mu.RUnlock()
				if g := b.groups.Get(name); g != nil {
					targets = append(targets, g)
				}
			}
			if max(steps, len(ids)+len(targets)) > most {
				return nil, false
			}
			name = b.nextFilter(next)
		}
	}
	return sortedSubscribers(ids, targets, most)
}

// nextFilter returns the first filter of a subscription that is not less than first, or "".
func (b *Broker) nextFilter(first string) string {
	b.sessions.mu.RLock() // no subscription moves between the indexes meanwhile
	defer b.sessions.mu.RUnlock()
	live := b.filters.Next(first).Name
	for p := range b.sessions.absent.From(first) {
		return min(p.Filter, cmp.Or(live, p.Filter))
	}
	return live
}

// seekFitting compares a filter with a pattern, whose wildcards stand for any levels. No filter
// that fits the pattern lies between that filter and next, in the order of their bytes.
func seekFitting(pattern, filter string) (next string, fits bool) {
	const last = "\xff" // follows each level, because UTF-8 has no such byte
	at := 0             // where the next level of the filter begins
	for level := range strings.SplitSeq(pattern, "/") {
		if level == "#" || at > len(filter) {
			return filter + "\x01", level == "#" // no filter has a zero byte
		}
		own, _, _ := strings.Cut(filter[at:], "/")
		if level != "+" && level != own {
			switch wanted := filter[:at] + level; {
			case filter < wanted:
				return wanted, false
			case filter < wanted+"/": // "a-b" lies between "a" and "a/b"
				return wanted + "/", false
			}
			return filter[:at] + last, false
		}
		at += len(own) + 1
	}
	if at > len(filter) {
		return filter + "\x01", true
	}
	return filter[:at] + last, false
}

// sortedSubscribers adds the sessions of targets to ids. ok is false if they are more than most.
func sortedSubscribers(ids []string, targets []target, most int) (_ []string, ok bool) {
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
) (list []monitor.ClientSubscription) {
	s.lock()
	defer s.unlock()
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
