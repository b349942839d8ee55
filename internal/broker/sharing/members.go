package sharing

import (
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/state/fsm"
)

// Members has the members of one shared group on this node, and chooses among them. Connected
// members come first. A strategy that balances passes over a member that has stalled, unless all
// have. In a sticky group, the first connected member stays first while it is connected.
//
// Any goroutine may call Members. Its lock is taken after the lock of a session, and is not held
// when a method has returned.
type Members[T comparable] struct {
	strategy Strategy
	wake     func()

	mu     sync.Mutex
	all    []*Place[T] // in no order
	online []*Place[T] // the members that have stalled come last
	period uint64      // see fsm.Members.Period
	// offlineQueuing counts the disconnected members that queue messages, and stalled the connected
	// ones that have stalled.
	offlineQueuing, stalled int
	turn                    uint64
	// keeps is set if disconnected members have messages that no connected one can get.
	keeps bool
}

// Place is what a member keeps for its group. The zero Place is in no group.
type Place[T any] struct {
	member T
	// inAll and inOnline are the positions in the lists of Members plus 1, or 0.
	inAll, inOnline          int32
	queues, stalled, leaving bool
}

// State says whether a member can take messages.
type State struct {
	Queues  bool // it has QoS 1 or 2, and so takes messages while it is disconnected
	Online  bool
	Stalled bool
}

// Init comes before any other method. wake is called when a connected member may take what the
// others have queued, and must not block.
func (g *Members[T]) Init(strategy Strategy, wake func()) { g.strategy, g.wake = strategy, wake }

// Strategy returns the argument of Init.
func (g *Members[T]) Strategy() Strategy { return g.strategy }

// Join adds a member. If old is in the group, the member takes its place. old may be nil.
func (g *Members[T]) Join(member T, p, old *Place[T], state State) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if old != nil && old.inAll != 0 {
		g.setOnline(old, true) // so that offlineQueuing does not count old, whose QoS may differ
		*p, *old = *old, Place[T]{}
		p.member, p.queues = member, state.Queues
		g.all[p.inAll-1], g.online[p.inOnline-1] = p, p
	} else {
		g.all = append(g.all, p)
		*p = Place[T]{member: member, inAll: int32(len(g.all)), queues: state.Queues}
		g.countOffline(p, 1)
	}
	g.refresh(p, state)
}

// Leave removes a member, if it is one, and reports whether the group is empty.
func (g *Members[T]) Leave(p *Place[T]) (isEmpty bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p.inAll != 0 {
		g.setStalled(p, false)
		g.setOnline(p, false)
		g.countOffline(p, -1)
		last := g.all[len(g.all)-1]
		g.all[p.inAll-1] = last
		last.inAll = p.inAll
		g.all = slices.Delete(g.all, len(g.all)-1, len(g.all))
		*p = Place[T]{}
	}
	return len(g.all) == 0
}

// Refresh records the state of a member, and reports whether it has connected or disconnected.
func (g *Members[T]) Refresh(p *Place[T], state State) (hasChanged bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := len(g.online)
	if p.inAll != 0 {
		g.refresh(p, state)
	}
	return len(g.online) != before
}

// The caller holds g.mu for the methods down to beginPeriod.

func (g *Members[T]) refresh(p *Place[T], state State) {
	if !state.Online {
		g.setStalled(p, false)
	}
	g.setOnline(p, state.Online)
	g.setStalled(p, state.Stalled && state.Online && p.queues && g.strategy.Balances())
}

func (g *Members[T]) countOffline(p *Place[T], n int) {
	if p.queues {
		g.offlineQueuing += n
	}
}

func (g *Members[T]) setStalled(p *Place[T], stalled bool) {
	switch {
	case stalled == p.stalled:
	case stalled:
		g.stalled++
		g.swapOnline(int(p.inOnline-1), g.working())
	default:
		g.swapOnline(int(p.inOnline-1), g.working())
		g.stalled--
		g.wake()
	}
	p.stalled = stalled
}

// working returns the number of connected members that have not stalled.
func (g *Members[T]) working() int { return len(g.online) - g.stalled }

func (g *Members[T]) swapOnline(i, j int) {
	g.online[i], g.online[j] = g.online[j], g.online[i]
	g.online[i].inOnline, g.online[j].inOnline = int32(i+1), int32(j+1)
}

// setOnline must not disconnect a member that counts as stalled.
func (g *Members[T]) setOnline(p *Place[T], online bool) {
	switch {
	case online == (p.inOnline != 0):
	case online:
		g.online = append(g.online, p)
		p.inOnline = int32(len(g.online))
		g.countOffline(p, -1)
		if p.inOnline == 1 {
			g.beginPeriod()
		}
		g.swapOnline(len(g.online)-1, g.working()-1)
		if g.working() == 1 || g.keeps {
			g.wake()
		}
	default:
		at := int(p.inOnline - 1)
		g.removeOnline(at)
		p.inOnline = 0
		g.countOffline(p, 1)
		if at == 0 {
			g.beginPeriod()
		}
	}
}

// removeOnline keeps the order of the others in a sticky group, so that each standby gets its turn.
func (g *Members[T]) removeOnline(at int) {
	if g.strategy == Sticky {
		g.online = slices.Delete(g.online, at, at+1)
		for _, p := range g.online[at:] {
			p.inOnline--
		}
		return
	}
	last, lastWorking := len(g.online)-1, g.working()-1
	g.swapOnline(at, lastWorking)
	g.swapOnline(lastWorking, last)
	g.online = slices.Delete(g.online, last, last+1)
}

// beginPeriod records that the first connected member has changed.
func (g *Members[T]) beginPeriod() {
	g.period = 0
	if g.strategy == Sticky && len(g.online) > 0 {
		g.period = max(rand.Uint64(), 1) // a counter would repeat itself after a restart
	}
}

// Count counts the members. A member that has stalled counts as one that only queues messages.
func (g *Members[T]) Count() fsm.Members {
	g.mu.Lock()
	defer g.mu.Unlock()
	return fsm.Members{
		All: len(g.all), Online: g.working(),
		Queuing: g.offlineQueuing + g.stalled, Period: g.period,
	}
}

// HasStalled reports whether any member has stalled.
func (g *Members[T]) HasStalled() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stalled > 0
}

// SetLeaving records whether a member is about to leave.
func (g *Members[T]) SetLeaving(p *Place[T], leaving bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p.leaving = leaving
}

// HasOnlyLeaver reports whether the last member is about to leave.
func (g *Members[T]) HasOnlyLeaver() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.all) == 1 && g.all[0].leaving
}

// KeepFor lets a member keep the message that it has taken, if it is disconnected, until a member
// connects.
func (g *Members[T]) KeepFor(p *Place[T]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.keeps = g.keeps || p.inOnline == 0
}

// Keeps reports whether disconnected members have messages that no connected one can get.
func (g *Members[T]) Keeps() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.keeps
}

// TakeOffline returns the disconnected members, whose messages the caller redelivers. Keeps is
// false until such a message comes back.
func (g *Members[T]) TakeOffline() []T {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.keeps = false
	return appendMembers(nil, g.all, func(p *Place[T]) bool { return p.inOnline == 0 })
}
