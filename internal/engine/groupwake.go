package engine

import "sync"

// groupWaker has the shared groups that have a connected member again. What waits for disconnected
// members can then be handed on (guarantee 7).
type groupWaker struct {
	mu     sync.Mutex
	groups map[string]struct{}
	added  chan struct{} // has one element if there may be groups
}

func (w *groupWaker) init() {
	w.groups = make(map[string]struct{})
	w.added = make(chan struct{}, 1)
}

// add adds groups. It ignores names that are not those of groups on this node. The caller may hold
// any lock.
func (w *groupWaker) add(groups ...string) {
	w.mu.Lock()
	for _, name := range groups {
		w.groups[name] = struct{}{}
	}
	w.mu.Unlock()
	notify(w.added)
}

func (w *groupWaker) take() map[string]struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	groups := w.groups
	w.groups = make(map[string]struct{})
	return groups
}

// wakeGroups hands on what waits for disconnected members, until the broker stops.
func (b *Broker) wakeGroups() {
	for {
		select {
		case <-b.waker.added:
		case <-b.life.Done():
			return
		}
		for name := range b.waker.take() {
			for _, s := range b.groups.get(name).absent() {
				s.redispatch()
			}
		}
	}
}

// absent returns the sessions of the disconnected members on this node. A nil group has none.
func (g *group) absent() (list []*session) {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, m := range g.members {
		if m.place.online == 0 {
			list = append(list, m.s)
		}
	}
	return list
}
