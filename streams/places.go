package streams

import (
	"slices"
	"sync"
)

// places limits the readers on a node that follow a stream. Anybody may take a free place. When
// none is free, the tenant with the most places gives one up for a tenant that has fewer, and so
// does a user for another user of its tenant. So nobody can keep the others from their share.
type places struct {
	most int

	mu       sync.Mutex
	taken    int
	byTenant map[string]map[string][]*place // by the name of the user, in the order of their taking
}

// holder says whose a place is. The application and the clients without a tenant share the tenant
// "".
type holder struct{ tenant, user string }

// program is the holder for Read. No user has its name.
var program = holder{user: "\x00"}

type place struct {
	holder
	giveUp func() // ends the reader; nil for the program, which keeps its places
}

// take returns nil if the holder may have no further place.
func (ps *places) take(h holder, giveUp func()) *place {
	ps.mu.Lock()
	var given *place
	if ps.taken >= ps.most {
		given = ps.toGiveUp(h, 0)
		if given == nil {
			ps.mu.Unlock()
			return nil
		}
		ps.remove(given)
	}
	p := &place{h, giveUp}
	if ps.byTenant[h.tenant] == nil {
		ps.byTenant[h.tenant] = make(map[string][]*place)
	}
	ps.byTenant[h.tenant][h.user] = append(ps.byTenant[h.tenant][h.user], p)
	ps.taken++
	ps.mu.Unlock()
	if given != nil {
		given.giveUp()
	}
	return p
}

// mayTake reports whether take would succeed, after the holder has taken some more places.
func (ps *places) mayTake(h holder, more int) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.taken+more < ps.most || ps.toGiveUp(h, more) != nil
}

func (ps *places) isFull() bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.taken >= ps.most
}

// toGiveUp returns the newest place of a holder that would still have as many as h afterwards, or
// nil. The caller holds ps.mu.
func (ps *places) toGiveUp(h holder, more int) *place {
	countOf := func(tenant string) (n int) {
		for _, list := range ps.byTenant[tenant] {
			n += len(list)
		}
		return n
	}
	var largest []*place
	most := countOf(h.tenant) + more + 1
	for tenant := range ps.byTenant {
		if n, list := countOf(tenant), ps.largestIn(tenant); n > most && list != nil {
			most, largest = n, list
		}
	}
	own := len(ps.byTenant[h.tenant][h.user]) + more
	if list := ps.largestIn(h.tenant); largest == nil && len(list) > own+1 {
		largest = list
	}
	if largest == nil {
		return nil
	}
	return largest[len(largest)-1]
}

// largestIn returns the places of the user that has the most in a tenant.
func (ps *places) largestIn(tenant string) (largest []*place) {
	for user, list := range ps.byTenant[tenant] {
		if len(list) > len(largest) && (holder{tenant, user}) != program {
			largest = list
		}
	}
	return largest
}

// release frees a place, unless it was given up.
func (ps *places) release(p *place) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.remove(p)
}

func (ps *places) remove(p *place) {
	users := ps.byTenant[p.tenant]
	i := slices.Index(users[p.user], p)
	if i < 0 {
		return
	}
	ps.taken--
	users[p.user] = slices.Delete(users[p.user], i, i+1)
	if len(users[p.user]) == 0 {
		delete(users, p.user)
	}
	if len(users) == 0 {
		delete(ps.byTenant, p.tenant)
	}
}
