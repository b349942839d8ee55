package engine

import (
	"context"
	"errors"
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

// flaps counts connections by ClientID.
type flaps struct {
	Flapping

	mu    sync.Mutex
	count map[string]flap
}

func newFlaps(f Flapping) *flaps { return &flaps{Flapping: f} }

type flap struct {
	since time.Time
	n     int
}

const mostFlaps = 100_000

// connected counts a connection and reports whether it is one too many.
func (f *flaps) connected(id string, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, known := f.count[id]
	if !known || now.Sub(c.since) >= f.Window {
		c = flap{since: now}
	}
	if c.n++; c.n > f.Connections {
		delete(f.count, id)
		return true
	}
	if !known && len(f.count) >= mostFlaps {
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
func (f *flaps) makeRoom(now time.Time) {
	for id, c := range f.count {
		if now.Sub(c.since) >= f.Window {
			delete(f.count, id)
		}
	}
	if len(f.count) >= mostFlaps {
		clear(f.count)
	}
}

// checkFlapping bans and refuses a client that connects too often.
func (c *conn) checkFlapping() error {
	now := time.Now()
	ban := c.b.flaps.check(c.clientID, now)
	if ban == nil {
		return nil
	}
	c.b.log.Warn("a client that connects too often is banned", "client_id", c.clientID,
		"until", ban.Until)
	c.b.banLater(*ban, now)
	return ban.refusal()
}

// check counts a connection, and returns a ban for the client if it is one too many. f may be nil.
func (f *flaps) check(clientID string, now time.Time) *Ban {
	if f == nil || !f.connected(clientID, now) {
		return nil
	}
	return &Ban{
		ClientID: clientID, Until: now.Add(f.Ban),
		Reason: fmt.Sprintf("it connected more than %d times in %v", f.Connections, f.Window),
	}
}

// banLater adds a ban without waiting for the other nodes.
func (b *Broker) banLater(ban Ban, now time.Time) {
	if b.cluster != nil {
		b.cluster.c.ProposeAsync(banCommand(ban, false, now), func(_ any, err error) {
			if err != nil && !errors.Is(err, context.Canceled) {
				b.log.Warn("a ban could not be stored", "client_id", ban.ClientID, "error", err)
			}
		})
		return
	}
	if _, err := b.applyBan(ban, false, now); err != nil {
		b.log.Warn("a client could not be banned", "client_id", ban.ClientID, "error", err)
	}
}
