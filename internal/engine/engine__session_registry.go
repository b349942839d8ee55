package engine

import (
	"sync"
	"sync/atomic"
)

// sessions is the registry of all sessions of this node.
type sessions struct {
	mu      sync.RWMutex
	byID    map[string]*session
	local   map[closer]struct{} // subscriptions of the program
	numbers atomic.Uint64
	// claims holds a channel for each ClientID that somebody has claimed; see claim.
	claims map[string]chan struct{}
}

func (r *sessions) init() {
	r.byID = make(map[string]*session)
	r.local = make(map[closer]struct{})
	r.claims = make(map[string]chan struct{})
}

func (r *sessions) len() int {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return len(r.byID)
}

// get returns a session that has not ended, or nil.
func (r *sessions) get(id string) *session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.byID[id]
}

// deferExpiry keeps the session of a client that is connecting.
func (r *sessions) deferExpiry(id string) {
	if s := r.get(id); s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.deferExpiry()
	}
}

func (r *sessions) put(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byID[s.clientID] = s
}

// putAfter is put, unless the client has another session than old, which may have ended.
func (r *sessions) putAfter(old, s *session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.byID[s.clientID]; now != nil && now != old {
		return false
	}
	r.byID[s.clientID] = s
	return true
}

func (r *sessions) remove(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byID[s.clientID] == s {
		delete(r.byID, s.clientID)
	}
}

// all returns all sessions, in no order.
func (r *sessions) all() []*session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	list := make([]*session, 0, len(r.byID))
	for _, s := range r.byID {
		list = append(list, s)
	}
	return list
}

// claim makes the caller the only one that sets up a connection for a ClientID, or moves its
// session, until it calls release. It waits for an earlier caller.
func (r *sessions) claim(id string, done <-chan struct{}) (release func(), err error) {
	for {
		r.mu.Lock()
		before, taken := r.claims[id]
		if !taken {
			mine := make(chan struct{})
			r.claims[id] = mine
			r.mu.Unlock()
			return func() {
				r.mu.Lock()
				delete(r.claims, id)
				r.mu.Unlock()
				close(mine)
			}, nil
		}
		r.mu.Unlock()
		select {
		case <-before:
		case <-done:
			return nil, ErrClosed
		}
	}
}

// stopTimers stops the timers of all sessions when the broker shuts down.
func (r *sessions) stopTimers() {
	for _, s := range r.all() {
		s.mu.Lock()
		s.stopExpiry()
		if s.will != nil {
			s.will.stop()
		}
		s.mu.Unlock()
	}
}

// closer is a subscription of the program.
type closer interface{ Close() error }

func (r *sessions) addLocal(l closer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.local[l] = struct{}{}
}

func (r *sessions) removeLocal(l closer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.local, l)
}

// closeLocal closes all subscriptions of the program.
func (r *sessions) closeLocal() {
	r.mu.RLock()
	var list []closer
	for l := range r.local {
		list = append(list, l)
	}
	r.mu.RUnlock()
	for _, l := range list {
		_ = l.Close() // cannot fail
	}
}
