package dedup

import (
	"sync"
	"time"
)

// RerouteTimeout is how long after the failure of a node a message may still arrive that was on its
// way there. Every node reroutes such messages as soon as it learns of the failure, so a minute is
// ample.
const RerouteTimeout = time.Minute

// Recent remembers for RerouteTimeout which messages must not be delivered a second time after the
// failure of a node. It may be used concurrently.
type Recent[K comparable] struct {
	mu    sync.Mutex
	until map[K]time.Time
	order []K // the oldest first
}

// recentLimit bounds the number of keys. Beyond it, the oldest are forgotten, and their messages
// may be delivered twice.
const recentLimit = 1 << 14

// Add remembers key for RerouteTimeout from now.
func (r *Recent[K]) Add(key K) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if _, known := r.until[key]; known {
		r.until[key] = now.Add(RerouteTimeout)
		return
	}
	for len(r.order) > 0 && (len(r.order) >= recentLimit || now.After(r.until[r.order[0]])) {
		delete(r.until, r.order[0])
		r.order = r.order[1:]
	}
	if r.until == nil {
		r.until = make(map[K]time.Time)
	}
	r.order = append(r.order, key)
	r.until[key] = now.Add(RerouteTimeout)
}

// Has reports whether key is still remembered.
func (r *Recent[K]) Has(key K) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	until, known := r.until[key]
	return known && time.Now().Before(until)
}
