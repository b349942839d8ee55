package engine

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/packets"
)

// StrategyOf returns the strategy of a group, by its name "$share/name/filter".
func (b *Broker) StrategyOf(group string) sharing.Strategy {
	m := b.cfg.Strategies
	if len(m) == 0 {
		return sharing.RoundRobin
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(group, "$share/"), "/")
	if s, ok := m[name]; ok {
		return s
	}
	if s, ok := m[""]; ok {
		return s
	}
	return sharing.RoundRobin
}

// pick returns the member that gets the next message of a publisher, or nil if there are no
// members.
func (g *Group) pick(publisher string) *Subscription {
	if g.members.Strategy() != sharing.LeastLoaded {
		return g.members.Pick(publisher)
	}
	return leastLoaded(g.members.Candidates(mostCompared))
}

// others returns the other members, in the order in which they get a message that first did not
// take.
func (g *Group) others(first *Subscription) []*Subscription {
	list, online := g.members.Others(first)
	if g.members.Strategy() == sharing.LeastLoaded {
		sortByLoad(list[:online])
		sortByLoad(list[online:])
	}
	return list
}

// mostCompared limits the members whose loads are compared for one message. The shortest of so many
// queues is hardly longer than the shortest of all.
const mostCompared = 32

// leastLoaded returns the first member with the least load, or nil. It takes the sessions' locks.
func leastLoaded(list []*Subscription) (best *Subscription) {
	var least load
	for _, member := range list {
		if l := member.load(); best == nil || l.compare(least) < 0 {
			best, least = member, l
		}
	}
	return best
}

func sortByLoad(list []*Subscription) {
	loads := make(map[*Subscription]load, len(list))
	for _, m := range list {
		loads[m] = m.load()
	}
	slices.SortStableFunc(list, func(x, y *Subscription) int { return loads[x].compare(loads[y]) })
}

// load is how much a subscriber has to receive: the number of unacknowledged messages, and the
// bytes in the outbox, which decide between equal numbers.
type load struct{ messages, bytes int }

func (l load) compare(m load) int { return cmp.Or(l.messages-m.messages, l.bytes-m.bytes) }

func (sub *Subscription) load() load {
	if l := sub.local; l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		return load{len(l.queue), l.bytes}
	}
	s := sub.s
	s.lock()
	defer s.unlock()
	l := load{messages: s.queue.Len()}
	if c := s.conn; c != nil {
		c.mu.Lock()
		l.bytes = c.unsentBytes()
		c.mu.Unlock()
	}
	return l
}

// GroupOnline reports whether another node has a member of a group that is online.
func (cl *Cluster) GroupOnline(name string) bool {
	return cl.State().FirstOnline(name, cl.Name()) != nil
}

// PickNode chooses a node that has a member of a shared group which can get a message of this QoS,
// or returns nil. except names this node, and perhaps others, which are not chosen. A sticky group
// has an order of its nodes. Otherwise see fsm.State.Pick.
func (cl *Cluster) PickNode(group string, qos packets.QoS, except ...string) *fsm.Route {
	if cl.b.StrategyOf(group) == sharing.Sticky {
		if first := cl.State().FirstOnline(group, except...); first != nil {
			return first
		}
	}
	return cl.State().Pick(group, qos, rand.IntN, except...)
}

// ActiveNode returns the node that has the active member of a sticky group. It returns "" if no
// member is connected, or the group has another strategy.
func (cl *Cluster) ActiveNode(group string) string {
	if cl.b.StrategyOf(group) != sharing.Sticky {
		return ""
	}
	return cl.State().ActiveNode(group, cl.Name(), cl.b.groups.Get(group).Count())
}

// isActiveElsewhere reports whether the active member of a group is on another node.
func (b *Broker) isActiveElsewhere(g *Group) bool {
	if b.cluster == nil {
		return false
	}
	node := b.cluster.ActiveNode(g.name)
	return node != "" && node != b.cluster.Name()
}
