package monitor

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// MemberSource is what a node knows of its cluster now.
type MemberSource interface {
	Name() string // of this node
	IsUp() bool   // this node is a member
	Members() []string
	Nano() int64 // the steady time
}

// MemberEvents is what this node has seen of the members of its cluster.
type MemberEvents struct {
	joinedAt atomic.Int64

	mu     sync.Mutex
	up     map[string]bool      // the nodes whose last event says that they are members
	downAt map[string]time.Time // of the last maxDown nodes that are not
}

const maxDown = 256

// Changed is called after a node has joined, restarted or left. It calls report, which must not
// block, for each event. What this node applies while it is not a member is history, or is seen too
// late. So when it joins, it reports only how the members differ from those that it knew.
func (m *MemberEvents) Changed(name string, cl MemberSource, report func(name string, up bool)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.up == nil {
		m.up = make(map[string]bool)
		m.downAt = make(map[string]time.Time)
	}
	set := func(name string, up bool) {
		if m.up[name] != up {
			m.record(name, up)
			report(name, up)
		}
	}
	if !cl.IsUp() {
		set(cl.Name(), false)
		return
	}
	if name == cl.Name() {
		m.joinedAt.Store(cl.Nano())
	}
	members := cl.Members()
	for _, known := range slices.Sorted(maps.Keys(m.up)) {
		if known == name || !slices.Contains(members, known) {
			set(known, false)
		}
	}
	for _, member := range members {
		set(member, true)
	}
}

func (m *MemberEvents) record(name string, up bool) {
	if up {
		m.up[name] = true
		delete(m.downAt, name)
		return
	}
	delete(m.up, name)
	if len(m.downAt) >= maxDown {
		delete(m.downAt, slices.MinFunc(slices.Collect(maps.Keys(m.downAt)),
			func(x, y string) int { return m.downAt[x].Compare(m.downAt[y]) }))
	}
	m.downAt[name] = time.Now().Round(0)
}

// JoinedAt returns MemberSource.Nano of the moment when this node last joined.
func (m *MemberEvents) JoinedAt() int64 { return m.joinedAt.Load() }

// DownSince returns when this node saw a node leave the cluster, or the zero time.
func (m *MemberEvents) DownSince(name string) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.downAt[name]
}
