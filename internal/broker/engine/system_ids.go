package engine

import (
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// SystemIDs has the ClientIDs of the open subscriptions of this node that have a Name. Each has a
// state, which package inproc defines.
type SystemIDs struct {
	mu    sync.Mutex
	byID  map[string]byte
	begun syncx.Broadcast
}

// Take reserves a ClientID. It returns false if it is in use on this node.
func (r *SystemIDs) Take(id string, state byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, used := r.byID[id]; used {
		return false
	}
	if r.byID == nil {
		r.byID = make(map[string]byte)
	}
	r.byID[id] = state
	return true
}

// Release frees a ClientID that Take has reserved.
func (r *SystemIDs) Release(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byID, id)
}

// SetState changes the state of a ClientID that is in use.
func (r *SystemIDs) SetState(id string, state byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, used := r.byID[id]; used {
		r.byID[id] = state
	}
}

// State returns 0 for a ClientID that is not in use on this node.
func (r *SystemIDs) State(id string) byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

// All returns the ClientIDs that are in use on this node.
func (r *SystemIDs) All() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.byID))
}

// SessionBegan is called when a system session comes to this node, or any node
// claims one.
func (r *SystemIDs) SessionBegan() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.begun.WakeAll()
}

// NextSession returns a channel that the next call of SessionBegan closes.
func (r *SystemIDs) NextSession() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.begun.Next()
}
