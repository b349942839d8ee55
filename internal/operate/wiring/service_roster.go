package wiring

import (
	"container/list"
	"sync"
)

// roster has the services of a broker. The zero value is empty, and all methods may be called
// concurrently. They take no other lock, so the caller may hold any.
type roster struct {
	mu      sync.Mutex
	byName  map[string]*service
	inOrder list.List // all services, the oldest first
	holding list.List // the services that are not ready, the oldest first
}

// add adds a service, which is ready at once unless it has HoldClients.
func (x *roster) add(r *service) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.byName == nil {
		x.byName = make(map[string]*service)
	}
	x.byName[r.Name] = r
	r.inOrder = x.inOrder.PushBack(r)
	if r.HoldClients {
		r.holding = x.holding.PushBack(r)
	} else {
		close(r.ready)
	}
}

// setReady lets a service hold no clients back any more. It may be called more than once.
func (x *roster) setReady(r *service) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !r.isReady() {
		x.holding.Remove(r.holding)
		close(r.ready)
	}
}

// remove removes a service that is ready.
func (x *roster) remove(r *service) {
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.byName, r.Name)
	x.inOrder.Remove(r.inOrder)
}

// named returns the service with a name, or nil.
func (x *roster) named(name string) *service {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.byName[name]
}

// firstHolding returns the oldest service that is not ready, or nil.
func (x *roster) firstHolding() *service {
	x.mu.Lock()
	defer x.mu.Unlock()
	if e := x.holding.Front(); e != nil {
		return serviceOf(e)
	}
	return nil
}

// all returns a copy of the list, the oldest service first.
func (x *roster) all() []*service {
	x.mu.Lock()
	defer x.mu.Unlock()
	all := make([]*service, 0, x.inOrder.Len())
	for e := x.inOrder.Front(); e != nil; e = e.Next() {
		all = append(all, serviceOf(e))
	}
	return all
}

func serviceOf(e *list.Element) *service {
	return e.Value.(*service) //nolint:forcetypeassert // add puts nothing else into the lists
}
