package lease

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
)

var (
	errNoLease = errors.New("this node does not hold the lease of the store")
	errRaised  = errors.New("the cluster has raised its fences during the commit")
)

// Gate lets a node write its cluster's data only while the node holds the lease, and remembers its
// last confirmed writes. It implements kv.Gate. All methods may be called concurrently.
type Gate struct {
	// Raised returns the generation to which the cluster has raised its fences, or 0.
	Raised func() uint64
	// Losses returns when this node has last found that the store has lost data, and when it has
	// last found that the store has all its data.
	Losses func() (lostAt, wholeAt time.Time)
	// MayOpen keeps the Gate closed while it returns false. It must take no lock.
	MayOpen func() bool
	// Renew asks for a renewal. It must not block.
	Renew func()

	store kv.FencedStorage
	run   string

	mu      sync.Mutex
	changed syncx.Broadcast
	end     clock.Deadline // of the lease
	// attempts counts the renewals that this node has tried. failure is why the last one has not
	// opened the Gate; it is nil if the node is only waiting.
	attempts   uint64
	failure    error
	discarding int  // the calls of Discard that have not ended
	stopped    bool // no renewal will follow

	commits   uint64  // the number of the last commit that was sent
	cluster   Cluster // of the last confirmed renewal
	confirmed numbers // zero before the first confirmed renewal
	lostAt    time.Time
}

// Open lets commits pass until end.
func (g *Gate) Open(end clock.Deadline) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.end = end
	g.changed.WakeAll()
}

// Close ends the time of Open.
func (g *Gate) Close() { g.Open(clock.Deadline{}) }

// Attempted follows each attempt to renew the lease. If the Gate is closed and err is not nil, the
// commits that wait fail with err.
func (g *Gate) Attempted(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.attempts++
	g.failure = err
	g.changed.WakeAll()
}

// Stop is called before the node releases the lease. Commits then no longer wait for a renewal, and
// store no number.
func (g *Gate) Stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopped = true
	g.changed.WakeAll()
}

// Discard answers each commit as if all its Spaces had a greater Fence, until end is called. It is
// for the changes that are left of a cluster which has ended. Their Fences mean nothing in the next
// cluster, which may be an older one.
func (g *Gate) Discard() (end func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.discarding++
	g.end = clock.Deadline{}
	g.changed.WakeAll()
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.discarding--
	}
}

// IsDiscarding reports whether a call of Discard has not ended.
func (g *Gate) IsDiscarding() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.discarding > 0
}

// Commit implements kv.Gate.
func (g *Gate) Commit(ctx context.Context, ops []kv.Op, fences map[string]kv.Fence, numbered bool,
) (stale []string, err error) {
	discard, err := g.await(ctx)
	if err != nil {
		return nil, err
	}
	if discard {
		return slices.Collect(maps.Keys(fences)), nil
	}
	number := uint64(0)
	if numbered {
		number = g.nextNumber()
	}
	if number != 0 {
		ops = append(ops, put(commitsPrefix+g.run, encodeNumber(number)))
	}
	raised := g.Raised()
	stale, err = g.store.CommitFenced(ctx, ops, raise(fences, raised))
	if err != nil {
		return nil, err
	}
	// If the lease has ended meanwhile, a successor may have started without this commit.
	discard, err = g.await(ctx)
	switch {
	case err != nil:
		return nil, err
	case discard:
		return slices.Collect(maps.Keys(fences)), nil
	case g.Raised() != raised:
		return nil, errRaised
	}
	g.confirmCommit(number)
	return stale, nil
}

// raise returns fences in a later generation. They keep their order.
func raise(fences map[string]kv.Fence, generation uint64) map[string]kv.Fence {
	if generation == 0 {
		return fences
	}
	raised := make(map[string]kv.Fence, len(fences))
	for space, f := range fences {
		if f != (kv.Fence{}) {
			f.Epoch = fsm.RaiseEpoch(f.Epoch, generation)
		}
		raised[space] = f
	}
	return raised
}

// isOpen reports whether commits may pass. The caller holds g.mu.
func (g *Gate) isOpen() bool { return !g.end.HasPassed() && g.MayOpen() }

// holdsLease is isOpen for a caller that does not hold g.mu.
func (g *Gate) holdsLease() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.isOpen()
}

// await returns nil when the Gate is open, or discards commits.
func (g *Gate) await(ctx context.Context) (discard bool, err error) {
	g.mu.Lock()
	discard = g.discarding > 0
	open := g.isOpen()
	attempts := g.attempts
	g.mu.Unlock()
	if discard || open {
		return discard, nil
	}
	g.Renew()
	waited := g.changed.Until(ctx, &g.mu, func() bool {
		discard = g.discarding > 0
		switch {
		case discard || g.isOpen():
		case g.stopped:
			err = errNoLease
		case g.attempts > attempts && g.failure != nil:
			err = fmt.Errorf("%w: %w", errNoLease, g.failure)
		default:
			return false
		}
		return true
	})
	if waited != nil {
		return false, fmt.Errorf("%w: %w", errNoLease, waited)
	}
	return discard, err
}

// nextNumber returns the number for a commit, or 0 if it gets none.
func (g *Gate) nextNumber() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return 0
	}
	g.commits++
	return g.commits
}

func (g *Gate) confirmCommit(number uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.confirmed.renewals > 0 {
		g.confirmed.commits = max(g.confirmed.commits, number)
	}
}

func (g *Gate) confirmRenewal(c Cluster, number uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cluster = c
	g.confirmed.renewals = number
}

func (g *Gate) lastConfirmed() numbers {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.confirmed
}

// Forget is called when the node has dropped its sessions. It can then write nothing again, so its
// confirmed writes no longer count.
func (g *Gate) Forget() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.confirmed = numbers{}
	g.lostAt = time.Time{}
}

// LastRenewal returns the run of this node, and the number of its last confirmed renewal.
func (g *Gate) LastRenewal() (run string, number uint64) {
	return g.run, g.lastConfirmed().renewals
}

// HasConfirmed reports whether the node has confirmed a write since its start, or since Forget.
func (g *Gate) HasConfirmed() bool {
	return g.lastConfirmed().renewals > 0
}

// noteLosses is called only while the store belongs to this node's cluster. A successor deletes
// the records of this node too, and that is no loss. lostNow is set if the store lacks its numbers.
func (g *Gate) noteLosses(lostNow bool) {
	lostAt, _ := g.Losses()
	if lostNow {
		lostAt = time.Now()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if lostAt.After(g.lostAt) {
		g.lostAt = lostAt
	}
}

// Objects reports whether another cluster may lack a write that this node has confirmed.
func (g *Gate) Objects(h *Holder) bool {
	_, wholeAt := g.Losses()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.confirmed.renewals == 0 {
		return false
	}
	return wholeAt.Before(g.lostAt) || !h.beganWith(g.cluster, g.run, g.confirmed)
}
