package engine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/fullqueue"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/protected"
)

const (
	refusingSetting = "WithRefuseWhenFull (limits.refuse-when-full)"
	// maxProtectedLines limits the protected clients that the status names.
	maxProtectedLines = 10
)

// holdsUp returns what the full queue of a session refuses: all its messages, or only those of some
// groups in which no other member has room either.
func (st *limitStatus) holdsUp(s *Session) (all bool, groups []string) {
	queues, shared := s.describeFull()
	for _, name := range shared {
		if _, known := st.fullGroups[name]; !known {
			st.fullGroups[name] = st.b.askGroup(name, fullqueue.Message{}).Full != ""
		}
		if st.fullGroups[name] {
			groups = append(groups, name)
		}
	}
	return len(queues) > 0, groups
}

func (st *limitStatus) addProtected() {
	list := st.b.own.allProtected()
	slices.SortFunc(list, func(x, y *Session) int {
		return strings.Compare(x.clientID, y.clientID)
	})
	problems, warnings := len(st.Problems), len(st.Warnings)
	for _, s := range list {
		st.addProtectedQueue(s)
	}
	st.Problems = st.Problems[:min(len(st.Problems), problems+maxProtectedLines)]
	st.Warnings = st.Warnings[:min(len(st.Warnings), warnings+maxProtectedLines)]
	st.addUnusedNames()
}

func (st *limitStatus) addProtectedQueue(s *Session) {
	all, groups := st.holdsUp(s)
	s.mu.Lock()
	if !s.isProtected() {
		s.mu.Unlock()
		return
	}
	size, room := s.queueSize(), s.extras.protected.FullAt(s.fill())
	connected, lasts := s.conn != nil, s.expiry > 0
	shortOfMemory := s.extras.protected.IsShortOfMemory()
	atQoS0 := s.filterWithQoS0()
	s.mu.Unlock()

	why := cause{causeOwnQueue, s.clientID}
	queue := why.describe() + st.where
	setting := st.b.settingOf(why)
	if shortOfMemory {
		setting = causeSettings[causeMemory]
	}
	remedy := "connect the client"
	if connected {
		remedy = "let the client acknowledge its messages"
	}
	refuse := func(effect string) {
		st.Problems = append(st.Problems, fmt.Sprintf("%s is full, %s: %s, or raise %s; to drop "+
			"messages instead, take the name out of %s", queue, effect, remedy, setting, refusingSetting))
	}
	near := st.isQueueNearEnd(size, room)
	switch age := s.Detail(false).OldestAge; {
	case all:
		refuse("so its publishers are refused")
	case len(groups) > 0:
		refuse(fmt.Sprintf("and %q has no other member that takes its messages, so the group's publishers are refused",
			groups[0]))
	case near:
		st.warn("%s has %d messages with %d bytes, and at its limit publishers are refused, unless "+
			"another member of its group has room: %s, or raise %s", queue, size.Len, size.Bytes, remedy, setting)
	case age >= metrics.StallTime:
		st.warn("%s has messages that have waited for %v: %s", queue, age.Round(time.Second), remedy)
	}
	if connected && !lasts {
		st.warn("%s protects the client %q, but its messages end with its connection, unless another "+
			"member of its group takes them: let it ask for a persistent session", refusingSetting,
			s.clientID)
	}
	if atQoS0 != "" && st.b.IsProtectedClient(s.clientID) {
		st.warn("%s names the client %q, but it has subscribed to %.200q with QoS 0, for which nothing "+
			"is kept or refused: let it subscribe with QoS 1", refusingSetting, s.clientID, atQoS0)
	}
}

// filterWithQoS0 returns the filter of a subscription with QoS 0, or "". The caller holds s.mu.
func (s *Session) filterWithQoS0() string {
	for sub := range s.subs.All() {
		if sub.qos == 0 && !isSys(sub.filter) {
			return sub.filter
		}
	}
	return ""
}

// addUnusedNames warns of names that protect nobody, as after a typo. All nodes give the same text.
func (st *limitStatus) addUnusedNames() {
	b := st.b
	groups := make(map[string]bool)
	if b.own.Names().HasGroups() {
		for _, filter := range b.groupNames() {
			groups[protected.GroupOf(filter)] = true
		}
	}
	var unused []string
	names, _ := b.Refusing()
	for _, name := range names {
		id, isClient := strings.CutPrefix(name, protected.ClientPrefix)
		switch {
		case isClient && !b.hasSession(id), !isClient && protected.Is(name) && !groups[name]:
			unused = append(unused, name)
		case !protected.Is(name) && b.hasSession(name) && !b.hasOwnQueueNamed(name):
			st.warn("%s has the name %q, which does not protect the client with that ClientID: %s",
				refusingSetting, name, protected.Usage)
		}
	}
	slices.Sort(unused)
	if unused = slices.Compact(unused); len(unused) > 0 {
		st.warn("%s has names without a session or a member, for which no message is kept: %q; %s",
			refusingSetting, unused[:min(len(unused), maxProtectedLines)], protected.Unused)
	}
}

// hasOwnQueueNamed reports whether a bridge or a subscription has a name.
func (b *Broker) hasOwnQueueNamed(name string) bool {
	return !b.own.IsRemoved(ownqueue.BridgePrefix+name) || b.hasSession(ReservedPrefix+name)
}

// groupNames returns the groups that have a member on any node, some of them twice.
func (b *Broker) groupNames() (names []string) {
	if b.cluster != nil {
		names = b.cluster.State().GroupNames()
	}
	b.groups.mu.Lock()
	defer b.groups.mu.Unlock()
	return slices.AppendSeq(names, maps.Keys(b.groups.byName))
}
