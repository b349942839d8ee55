package bans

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

// flapDetector counts connections by ClientID. It keeps the counts in two generations and forgets
// the older generation as a whole, so that no connection has to search for counts that are over.
type flapDetector struct {
	Flapping

	mu       sync.Mutex
	began    time.Time       // when the generation of count began
	count    map[string]flap // the ClientIDs that have connected since then
	previous map[string]flap // the generation before; count overrides it
}

// newFlapDetector returns a detector that has counted no connections.
func newFlapDetector(f Flapping) *flapDetector { return &flapDetector{Flapping: f} }

type flap struct {
	since time.Time
	n     int
}

// maxTrackedClients limits the ClientIDs of one generation.
const maxTrackedClients = 100_000

// connected counts a connection and reports whether it is one too many.
func (f *flapDetector) connected(id string, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, known := f.count[id]
	if !known {
		c, known = f.previous[id]
	}
	if !known || now.Sub(c.since) >= f.Window {
		c = flap{since: now}
	}
	c.n++
	if c.n > f.Connections {
		delete(f.count, id)
		delete(f.previous, id)
		return true
	}
	if f.isGenerationOver(now) {
		f.began, f.previous, f.count = now, f.count, make(map[string]flap)
	}
	f.count[id] = c
	return false
}

// isGenerationOver reports whether the previous generation may be forgotten: its windows are over,
// or maxTrackedClients have connected after it. The caller holds f.mu.
func (f *flapDetector) isGenerationOver(now time.Time) bool {
	return f.count == nil || now.Sub(f.began) >= f.Window || len(f.count) >= maxTrackedClients
}

// Check counts a connection, and returns a ban for the client if it is one too many. f may be nil.
func (f *flapDetector) Check(clientID string, now time.Time) *Ban {
	if f == nil || !f.connected(clientID, now) {
		return nil
	}
	return &Ban{
		ClientID: clientID, Until: now.Add(f.Ban),
		Reason: fmt.Sprintf("it connected more than %d times in %v", f.Connections, f.Window),
	}
}
