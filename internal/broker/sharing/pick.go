package sharing

import (
	"iter"
	"math"
	"math/rand/v2"
	"slices"
)

// Pick returns the member that gets the next message of a publisher, or the zero T if there are no
// members. With LeastLoaded, the caller chooses among the Candidates instead.
func (g *Members[T]) Pick(publisher string) (member T) {
	c := Chooser{Strategy: g.strategy, Publisher: publisher}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.all) == 0 {
		return member
	}
	if g.strategy == ByClient {
		// While this member is connected, changes among the others have no influence.
		if p := g.all[c.From(len(g.all), 0)]; p.inOnline != 0 {
			return p.member
		}
	}
	list := g.preferred()
	at := c.From(len(list), g.turn)
	if g.strategy != Sticky { // whose other members are always tried in the same order
		g.turn = uint64(at + 1)
	}
	return list[at].member
}

// preferred returns the connected members that have not stalled. If there are none, it returns the
// connected members, or else all. The caller holds g.mu.
func (g *Members[T]) preferred() []*Place[T] {
	switch {
	case g.working() > 0:
		return g.online[:g.working()]
	case len(g.online) > 0:
		return g.online
	}
	return g.all
}

// Others returns the members in the order in which they get a message that first did not take. The
// connected ones come first, and online is their number.
func (g *Members[T]) Others(first T) (list []T, online int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	list = make([]T, 0, len(g.all))
	addInTurn := func(from []*Place[T], isOnline bool) {
		if len(from) == 0 {
			return
		}
		wanted := func(p *Place[T]) bool {
			return p.member != first && (p.inOnline != 0) == isOnline
		}
		at := g.turn % uint64(len(from))
		list = appendMembers(appendMembers(list, from[at:], wanted), from[:at], wanted)
	}
	addInTurn(g.online, true)
	online = len(list)
	if len(g.online) < len(g.all) {
		addInTurn(g.all, false)
	}
	return list, online
}

// Candidates returns the connected members that have not stalled. If there are none, it returns the
// connected members, or else all. The list starts with a random one, and ends after most members.
func (g *Members[T]) Candidates(most int) []T {
	g.mu.Lock()
	defer g.mu.Unlock()
	from := g.preferred()
	list := make([]T, 0, min(most, len(from)))
	start := rand.IntN(max(1, len(from)))
	for i := range min(most, len(from)) {
		list = append(list, from[(start+i)%len(from)].member)
	}
	return list
}

// All returns the members, in no order.
func (g *Members[T]) All() []T {
	g.mu.Lock()
	defer g.mu.Unlock()
	return membersOf(g.all)
}

// Each returns the members one by one, in no order, for a search that may end early. The lock is
// not held during the loop. A member that stays in the group meanwhile comes at least once, because
// Each starts at the end of the list, and Leave moves a member only towards the front.
func (g *Members[T]) Each() iter.Seq[T] {
	return func(yield func(T) bool) {
		member, at := g.before(math.MaxInt)
		for at >= 0 && yield(member) {
			member, at = g.before(at)
		}
	}
}

// before returns the last member before a position, with its own position. That is -1 if there is
// no such member.
func (g *Members[T]) before(position int) (member T, at int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at = min(position, len(g.all)) - 1
	if at >= 0 {
		member = g.all[at].member
	}
	return member, at
}

// Any reports whether fn is true for one of the members of Each.
func (g *Members[T]) Any(fn func(T) bool) bool {
	for member := range g.Each() {
		if fn(member) {
			return true
		}
	}
	return false
}

// HasOnline reports whether a member is connected, even if it has stalled.
func (g *Members[T]) HasOnline() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.online) > 0
}

// Active returns the first connected member of a sticky group, or else the zero T.
func (g *Members[T]) Active() (member T) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.strategy != Sticky || len(g.online) == 0 {
		return member
	}
	return g.online[0].member
}

// HasOnlineBesides reports whether a member is connected that is not in a list. placeOf returns the
// Place of a member.
func (g *Members[T]) HasOnlineBesides(list []T, placeOf func(T) *Place[T]) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	others := len(g.online)
	for _, member := range list {
		if placeOf(member).inOnline != 0 {
			others--
		}
	}
	return others > 0
}

func membersOf[T any](places []*Place[T]) []T {
	return appendMembers(slices.Grow([]T(nil), len(places)), places,
		func(*Place[T]) bool { return true })
}

func appendMembers[T any](list []T, places []*Place[T], wanted func(*Place[T]) bool) []T {
	for _, p := range places {
		if wanted(p) {
			list = append(list, p.member)
		}
	}
	return list
}
