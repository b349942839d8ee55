package admission

import (
	"fmt"
	"sync"
	"time"
)

// Flapping is the internal form of shoal.Flapping, which has the documentation.
type Flapping struct {
	Connections int
	Window      time.Duration
	Ban         time.Duration
}

// FlapDetector counts connections by ClientID.
type FlapDetector struct {
	Flapping

	mu    sync.Mutex
	count map[string]flap
}

// NewFlapDetector returns a detector that has counted no connections.
func NewFlapDetector(f Flapping) *FlapDetector { return &FlapDetector{Flapping: f} }

type flap struct {
	since time.Time
	n     int
}

const maxTrackedClients = 100_000

// connected counts a connection and reports whether it is one too many.
func (f *FlapDetector) connected(id string, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, known := f.count[id]
	if !known || now.Sub(c.since) >= f.Window {
		c = flap{since: now}
	}
	c.n++
	if c.n > f.Connections {
		delete(f.count, id)
		return true
	}
	if !known && len(f.count) >= maxTrackedClients {
		f.makeRoom(now)
	}
	if f.count == nil {
		f.count = make(map[string]flap)
	}
	f.count[id] = c
	return false
}

// makeRoom removes ClientIDs whose window is over, or all if that is not enough. The caller holds
// f.mu.
func (f *FlapDetector) makeRoom(now time.Time) {
	for id, c := range f.count {
		if now.Sub(c.since) >= f.Window {
			delete(f.count, id)
		}
	}
	if len(f.count) >= maxTrackedClients {
		clear(f.count)
	}
}

// Check counts a connection, and returns a ban for the client if it is one too many. f may be nil.
func (f *FlapDetector) Check(clientID string, now time.Time) *Ban {
	if f == nil || !f.connected(clientID, now) {
		return nil
	}
	return &Ban{
		ClientID: clientID, Until: now.Add(f.Ban),
		Reason: fmt.Sprintf("it connected more than %d times in %v", f.Connections, f.Window),
	}
}
