package inspect

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/topics"
)

const sharePrefix = "$share/"

// Subscriptions returns a page of subscriptions. A key is a ClientID, U+0000 and a filter.
func (in *Inspector) Subscriptions(ctx context.Context, q SubscriptionQuery, p Paging,
) (page Page[monitor.ClientSubscription], _ error) {
	if err := topics.ValidateFilter(q.Filter); err != nil && q.Filter != "" {
		return page, invalid("the filter is %.200q: %v", q.Filter, err)
	}
	if err := topics.ValidateName(q.Topic); err != nil && q.Topic != "" {
		return page, invalid("the topic is %.200q: %v", q.Topic, err)
	}
	if err := checkText("ClientID", q.ClientID); err != nil {
		return page, err
	}
	return in.subscriptions.page(ctx, q, q.Node, p)
}

func (in *Inspector) serveSubscriptions(q *SubscriptionQuery, after string,
	p *part[monitor.ClientSubscription],
) {
	group := ""
	covering := q.Filter
	if share, shared, _ := topics.ParseShare(q.Filter); shared {
		group = sharePrefix + share.Group + "/"
		covering = share.Filter
	}
	keep := func(filter, match string) bool {
		return strings.HasPrefix(filter, group) && (covering == "" || topics.Covers(covering, match)) &&
			(q.Topic == "" || topics.Match(match, q.Topic))
	}
	afterID, _, _ := strings.Cut(after, "\x00")
	first := max(afterID, q.ClientID)
	add := func(s *engine.Session) bool {
		if q.ClientID != "" && s.ClientID() != q.ClientID {
			return false
		}
		// This key follows those of the session, and precedes those of all later ones.
		return addSubscriptions(p, s, after, keep) && p.skip(s.ClientID()+"\x01")
	}
	if q.Topic != "" && q.ClientID == "" && in.eachSubscriber(q, first, add) {
		return
	}
	// A broad filter fills the page before the indexes could list its subscribers. So they are
	// asked only when few of the examined sessions have matched.
	mayAsk := q.Filter != "" && q.Topic == "" && q.ClientID == ""
	in.b.Sessions().From(first, func(s *engine.Session) bool {
		if mayAsk && p.examined > 8+4*len(p.Items) {
			mayAsk = false
			return !in.eachSubscriber(q, s.ClientID(), add) && add(s)
		}
		return add(s)
	})
}

// eachSubscriber is Sessions.From for the sessions with a subscription for the Topic of a query, or
// else for its Filter. It does nothing and returns false if they are so many that a look at all
// sessions fills a page as quickly.
func (in *Inspector) eachSubscriber(q *SubscriptionQuery, first string,
	fn func(*engine.Session) bool,
) bool {
	find := in.b.SubscribersOf
	if q.Topic == "" {
		find = in.b.SubscribersCoveredBy
	}
	ids, ok := find(cmp.Or(q.Topic, q.Filter), maxExamined)
	at, _ := slices.BinarySearch(ids, first)
	for _, id := range ids[at:] {
		if s := in.b.Sessions().Peek(id); s != nil && !fn(s) {
			break
		}
	}
	return ok
}

func anySubscription(_, _ string) bool { return true }

// addSubscriptions adds the subscriptions of a session whose keys are greater than after. It
// returns false if there was no space for all.
func addSubscriptions(p *part[monitor.ClientSubscription], s *engine.Session, after string,
	keep func(filter, match string) bool,
) bool {
	afterFilter, isWithin := strings.CutPrefix(after, s.ClientID()+"\x00")
	if !isWithin {
		afterFilter = ""
		if s.ClientID()+"\x00" < after {
			return true // an earlier page had all of them
		}
	}
	list := s.SubscriptionsAfter(afterFilter, p.limit+1, keep) // one more shows that there are more
	for i := range list {
		key := list[i].ClientID + "\x00" + list[i].TopicFilter
		if !p.add(key, &list[i], len(key)) {
			return false
		}
	}
	return true
}

func mergeSubscriptions(into, other *monitor.ClientSubscription) {
	if other.State == monitor.Connected {
		*into = *other
	}
}

// Filters returns a page of filters, which are their keys.
func (in *Inspector) Filters(ctx context.Context, q FilterQuery, p Paging,
) (Page[FilterCount], error) {
	if err := cmp.Or(checkText("Prefix", q.Prefix), checkText("Search", q.Search)); err != nil {
		return Page[FilterCount]{}, err
	}
	return in.filters.page(ctx, q, q.Node, p)
}

// eachFilter calls add for the filters of this node that start with base and match a query.
func eachFilter[T any](b *engine.Broker, q *FilterQuery, base, after string, p *part[T],
	add func(filter string, count int) bool,
) {
	wanted := newSearch(q.Search)
	b.FiltersFrom(max(after, q.Prefix, base), func(filter string, count int) bool {
		switch {
		case !strings.HasPrefix(filter, q.Prefix) || !strings.HasPrefix(filter, base):
			return false
		case filter == after || !wanted.in(filter):
			return p.skip(filter)
		}
		return add(filter, count)
	})
}

func (in *Inspector) serveFilters(q *FilterQuery, after string, p *part[FilterCount]) {
	eachFilter(in.b, q, "", after, p, func(filter string, count int) bool {
		return p.add(filter, &FilterCount{filter, count, map[string]int{in.b.NodeName(): count}},
			len(filter))
	})
}

func mergeFilters(into, other *FilterCount) {
	into.Subscriptions += other.Subscriptions
	maps.Copy(into.Nodes, other.Nodes)
}

// SharedGroups returns a page of shared groups. Their keys are their names.
func (in *Inspector) SharedGroups(ctx context.Context, q FilterQuery, p Paging,
) (Page[SharedGroup], error) {
	if err := cmp.Or(checkText("Prefix", q.Prefix), checkText("Search", q.Search)); err != nil {
		return Page[SharedGroup]{}, err
	}
	return in.groups.page(ctx, q, q.Node, p)
}

// maxMembers is the most members that a SharedGroup names.
const maxMembers = 100

// serveGroups first finds the names on the page, so that only their backlogs are counted.
func (in *Inspector) serveGroups(q *FilterQuery, after string, p *part[SharedGroup]) {
	names := newPart[struct{}](p.limit)
	eachFilter(in.b, q, sharePrefix, after, &names, func(name string, _ int) bool {
		return names.add(name, new(struct{}), 0)
	})
	p.Work += names.examined
	backlogs := engine.Backlogs{First: after, Last: names.Last}
	for _, name := range names.Keys {
		g := in.describeGroup(name, &backlogs)
		p.Work += g.MemberCount + g.Backlog/8
		size := 2 * len(name)
		for i := range g.Members {
			size += 64 + len(g.Members[i].ClientID)
		}
		if g.MemberCount > 0 && !p.add(name, &g, size) {
			return
		}
	}
	p.More, p.Last = names.More, names.Last
}

func (in *Inspector) describeGroup(name string, backlogs *engine.Backlogs) SharedGroup {
	share, _, _ := topics.ParseShare(name)
	g := SharedGroup{Name: name, ShareName: share.Group, TopicFilter: share.Filter}
	in.b.EachMember(name, backlogs, func(m monitor.GroupMember, bytes int) {
		g.MemberCount++
		g.Backlog += m.Backlog
		g.BacklogBytes += bytes
		if m.State == monitor.Connected {
			g.Connected++
		}
		g.Members = append(g.Members, m)
		if len(g.Members) >= 10*maxMembers {
			g.trimMembers()
		}
	})
	g.trimMembers()
	return g
}

// trimMembers keeps the active member, and those with the largest backlog.
func (g *SharedGroup) trimMembers() {
	slices.SortFunc(g.Members, func(a, b monitor.GroupMember) int {
		switch {
		case a.Active && !b.Active:
			return -1
		case b.Active && !a.Active:
			return 1
		}
		return cmp.Or(b.Backlog-a.Backlog, strings.Compare(a.ClientID, b.ClientID),
			strings.Compare(a.Node, b.Node))
	})
	g.Members = g.Members[:min(len(g.Members), maxMembers)]
}

func mergeGroups(into, other *SharedGroup) {
	into.MemberCount += other.MemberCount
	into.Connected += other.Connected
	into.Backlog += other.Backlog
	into.BacklogBytes += other.BacklogBytes
	into.Members = append(into.Members, other.Members...)
	into.trimMembers()
}
