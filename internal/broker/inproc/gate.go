package inproc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Gate holds clients and publishers back until each consumer of the application has subscribed. A
// consumer is a shoal.WithSubscription, a bridge, or the message rules. A message that was
// acknowledged before that would reach no session of the consumer, and nobody would count it.
//
// The zero value is ready for use. All methods may be called concurrently.
type Gate struct {
	isClosed atomic.Bool // there are holds, so a message needs one load to pass an open Gate

	mu      sync.Mutex
	holds   []*Hold
	started bool
	changed syncx.Broadcast
}

// Hold is a consumer for which a Gate waits. Begin, Fail, Pause and Release do nothing for nil.
type Hold struct {
	gate *Gate
	name string // begins a sentence, as in "the bridge kafka"
	id   string // the ClientID with which the consumer publishes, or ""

	// These are guarded by gate.mu.
	patience *time.Timer // nil before Gate.Start
	begun    bool
	err      error
}

// Patience is how long a Gate waits for Hold.Begin. A bridge that only publishes never subscribes,
// and an application need not run the rules that it has created.
const Patience = 2 * time.Second

// Add closes the Gate until the Hold is released.
func (g *Gate) Add(name, clientID string) *Hold {
	h := &Hold{gate: g, name: name, id: clientID}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.holds = append(g.holds, h)
	g.isClosed.Store(true)
	if g.started {
		h.patience = time.AfterFunc(Patience, h.giveUp)
	}
	return h
}

// Start is called when the consumers start to run.
func (g *Gate) Start() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.started = true
	for _, h := range g.holds {
		h.patience = time.AfterFunc(Patience, h.giveUp)
	}
}

// Begin says that the consumer is going to subscribe, however long that takes.
func (h *Hold) Begin() { h.Fail(nil) }

// Fail is Begin for a consumer whose attempt has failed. Gate.Failures has the error.
func (h *Hold) Fail(err error) {
	if h == nil {
		return
	}
	h.gate.mu.Lock()
	defer h.gate.mu.Unlock()
	h.begun = true
	if err != nil {
		h.err = err
	}
}

// Pause says that the consumer has broken off its attempt, and may make no other. The Gate then
// waits for Begin as it did at first.
func (h *Hold) Pause() {
	if h == nil {
		return
	}
	h.gate.mu.Lock()
	defer h.gate.mu.Unlock()
	h.begun = false
	if h.patience != nil && slices.Contains(h.gate.holds, h) {
		h.patience.Reset(Patience)
	}
}

func (h *Hold) giveUp() {
	h.gate.mu.Lock()
	defer h.gate.mu.Unlock()
	if !h.begun {
		h.release()
	}
}

// Release ends the Hold. It may be called more than once.
func (h *Hold) Release() {
	if h == nil {
		return
	}
	h.gate.mu.Lock()
	defer h.gate.mu.Unlock()
	h.release()
}

// release is called with gate.mu held.
func (h *Hold) release() {
	g := h.gate
	if h.patience != nil {
		h.patience.Stop()
	}
	g.holds = slices.DeleteFunc(g.holds, func(other *Hold) bool { return other == h })
	g.isClosed.Store(len(g.holds) > 0)
	g.changed.WakeAll()
}

// IsOpen reports whether Await would return at once.
func (g *Gate) IsOpen() bool { return !g.isClosed.Load() }

// Await returns when the Gate is open. It returns ErrNotServing when ctx has ended, and ErrClosed
// when stopping is closed. A consumer does not get its own messages, so a publisher does not wait
// for itself.
func (g *Gate) Await(ctx context.Context, stopping <-chan struct{}, publisher string) error {
	for !g.IsOpen() {
		name, changed := g.firstBesides(publisher)
		if name == "" {
			break
		}
		refusal := &errs.Error{
			ReasonCode: packets.ServerUnavailable, Reason: name + " has not subscribed yet",
		}
		select {
		case <-changed:
			continue
		case <-stopping:
			refusal.Err = errs.ErrClosed
		case <-ctx.Done():
			refusal.Err = errors.Join(errs.ErrNotServing, ctx.Err())
		}
		return refusal
	}
	return nil
}

// firstBesides returns the name of a Hold that is not the publisher's, or "".
func (g *Gate) firstBesides(publisher string) (name string, changed <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, h := range g.holds {
		if h.id == "" || h.id != publisher {
			return h.name, g.changed.Next()
		}
	}
	return "", nil
}

// Await returns when the Hold is released, or ctx has ended.
func (h *Hold) Await(ctx context.Context) {
	g := h.gate
	_ = g.changed.Until(ctx, &g.mu, func() bool { return !slices.Contains(g.holds, h) })
}

// Failures returns the last errors of the consumers that hold the Gate, by their names.
func (g *Gate) Failures() map[string]error {
	g.mu.Lock()
	defer g.mu.Unlock()
	failures := make(map[string]error)
	for _, h := range g.holds {
		failures[h.name] = h.err
	}
	return failures
}
