package access

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/packets"
)

// The files check_*.go decide when the logins and permissions of a broker's clients are checked
// again. The engine makes the checks, and acts on their results.
//
// Bans, users, access rules and tenants are replicated state. A node that starts, or that was cut
// off, lacks their latest changes. So nothing is decided from them before Epoch.Await has returned,
// and a decision holds only while Epoch.Now stays the same, or Epoch.Renew extends the decision.
//
// An Authorizer tells only the present permissions. If one is taken away, a broadcast is published,
// and the permission is given back, a session that is checked after all that would get the
// broadcast. So a broadcast is acknowledged only when all sessions have been checked since the last
// change. That check is called a pass.

// Epoch counts the events after which the decisions about clients are outdated.
type Epoch struct {
	tables       *table.State
	member       *membership.Member // nil without a cluster
	changes      atomic.Uint32
	watchedLease atomic.Uint64             // see awaitWatchers
	pass         atomic.Pointer[CheckPass] // the last one, or nil
	advanced     chan struct{}
	users        userChanges
	refreshes    refreshes
}

// refreshes describes the epochs after first and up to last, which Refresh has started.
type refreshes struct {
	mu          sync.Mutex
	first, last uint32
}

// Init precedes all other calls. The watchers of tables apply changes of users and rules.
func (e *Epoch) Init(tables *table.State) { e.tables, e.advanced = tables, make(chan struct{}, 1) }

// JoinCluster is called before the broker starts.
func (e *Epoch) JoinCluster(m *membership.Member) { e.member = m }

// Now returns a number that changes with Advance, and when this node loses its lease.
func (e *Epoch) Now() uint32 {
	return e.changes.Load() + uint32(e.lease()) //nolint:gosec // only changes matter
}

func (e *Epoch) lease() uint64 {
	if e.member == nil {
		return 0
	}
	return e.member.LeaseEpoch()
}

// Await waits until this node serves clients, and has acted on all changes that it had missed.
// It returns a value of Now in which that is so.
func (e *Epoch) Await(ctx context.Context) (epoch uint32, err error) {
	for {
		epoch = e.Now()
		if e.member != nil {
			if err := e.member.AwaitServing(ctx); err != nil {
				return 0, err
			}
		}
		e.awaitWatchers(ctx)
		if e.Now() == epoch {
			return epoch, nil
		}
	}
}

// watcherPatience is how long clients wait for a watcher of a table that does not return.
const watcherPatience = 5 * time.Second

// awaitWatchers waits, once for each lease, until the watchers of tables have handled what this
// node has applied. A write waits for the watchers itself, but only on the nodes that serve.
func (e *Epoch) awaitWatchers(ctx context.Context) {
	lease := e.lease() + 1
	if e.watchedLease.Load() == lease || e.member != nil && !e.member.Serving() {
		return
	}
	limited, cancel := context.WithTimeout(ctx, watcherPatience)
	defer cancel()
	_ = e.tables.AwaitAllWatchers(limited)
	if ctx.Err() == nil {
		e.watchedLease.Store(lease)
	}
}

// passPatience limits the wait for a pass, from the change on.
const passPatience = 5 * time.Second

// CheckPass is the check of all sessions after a change of rights.
type CheckPass struct {
	over context.Context
	end  context.CancelFunc
}

// Advance outdates all decisions, and begins a pass. It ends the previous one, whose rights nobody
// can learn any more.
func (e *Epoch) Advance() {
	e.changes.Add(1)
	e.users.makeAllDue()
	e.beginPass()
}

// Refresh is Advance although no change is known. The decisions so far may stay in force if the
// Authorizer cannot renew them.
func (e *Epoch) Refresh() {
	r := &e.refreshes
	r.mu.Lock()
	defer r.mu.Unlock()
	before := e.Now()
	if before != r.last {
		r.first = before
	}
	r.last = before + 1 // if a change comes in between, Now passes it
	e.Advance()
}

// IsOnlyRefreshedSince reports whether Refresh has started all epochs after an earlier one.
func (e *Epoch) IsOnlyRefreshedSince(epoch uint32) bool {
	r := &e.refreshes
	r.mu.Lock()
	defer r.mu.Unlock()
	return e.Now() == r.last && r.last-epoch <= r.last-r.first
}

func (e *Epoch) beginPass() {
	var p CheckPass
	p.over, p.end = context.WithTimeout(context.Background(), passPatience)
	if old := e.pass.Swap(&p); old != nil {
		old.End()
	}
	syncx.Notify(e.advanced)
}

// Advanced has a value after Advance, for the one goroutine that makes the passes.
func (e *Epoch) Advanced() <-chan struct{} { return e.advanced }

// Pass returns the last pass, or nil.
func (e *Epoch) Pass() *CheckPass { return e.pass.Load() }

// End is called when all sessions have been checked.
func (p *CheckPass) End() { p.end() }

// IsRunning reports whether the pass has neither ended nor used its time. p may be nil.
func (p *CheckPass) IsRunning() bool { return p != nil && p.over.Err() == nil }

// Hold makes an acknowledgement wait for the end of the pass.
func (p *CheckPass) Hold(a *ack.Pending) {
	a.Add()
	context.AfterFunc(p.over, func() { a.Finish(packets.Success) })
}
