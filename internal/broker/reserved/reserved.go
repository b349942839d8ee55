// Package reserved says which topics are not for a client, and which of the broker's own sessions
// the program uses on this node.
package reserved

import (
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// LockSuffix ends the ClientID of the session that chooses the node on which a service runs. The
// name of a subscription cannot contain it.
const LockSuffix = "@once"

// IDs has the ClientIDs of the open subscriptions of this node that have a Name. Each has a
// state, which package inproc defines.
type IDs struct {
	mu    sync.Mutex
	byID  map[string]byte
	begun syncx.Broadcast
}

// Take reserves a ClientID. It returns false if it is in use on this node.
func (r *IDs) Take(id string, state byte) bool {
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
func (r *IDs) Release(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byID, id)
}

// SetState changes the state of a ClientID that is in use.
func (r *IDs) SetState(id string, state byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, used := r.byID[id]; used {
		r.byID[id] = state
	}
}

// State returns 0 for a ClientID that is not in use on this node.
func (r *IDs) State(id string) byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

// All returns the ClientIDs that are in use on this node.
func (r *IDs) All() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.byID))
}

// SessionBegan is called when one of the broker's own sessions comes to this node, or any node
// claims one.
func (r *IDs) SessionBegan() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.begun.WakeAll()
}

// NextSession returns a channel that the next call of SessionBegan closes.
func (r *IDs) NextSession() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.begun.Next()
}
