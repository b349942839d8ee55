package node

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/packets"
)

// Failover restores the sessions of failed nodes (guarantee 5). When the cluster evicts a node, the
// remaining nodes are its successors: each gets some of its persistent sessions (see applyFailure).
// A node that rejoins after a restart restores its own sessions.
//
// One entry of the replicated log gives the sessions and their routes to the successors. From then
// on messages are routed to a successor, which may not have restored the sessions yet:
//
//   - A message from another node carries the membership index that its sender had applied. The
//     successor accepts it only when it has applied the same index, and has restored the sessions
//     that it got there.
//   - A message from a publisher that is connected to the successor itself is held until the
//     sessions exist (failover_hold.go).
//
// Messages that were sent to the failed node, and that it had not accepted, are sent to all its
// successors, for the restored sessions only. They arrive before everything that is sent to a
// successor later (forward/reroute.go). If a message reaches a session both ways, its ID shows
// that.
//
// Most sessions are not restored, but adopted (failover_absent.go).

// failover is what this node does for one entry of the replicated log: it restores sessions, or, if
// the cluster has evicted this node, deletes all its sessions.
type failover struct {
	index   uint64
	failed  string
	discard bool
	// afterDiscard, unless it is nil, is called when the sessions are deleted.
	afterDiscard func()
	sessions     []engine.FailoverSession
	adoption     *adoption // nil unless the eviction has deferred sessions
	filters      []string  // routes that this node may have got with them
	// begun is closed when the log entry is applied; nil if nothing has to wait for that.
	begun     chan struct{}
	term      uint64 // of this node; see Member.Term
	coldStart bool   // the sessions are those of an earlier cluster; see sharedstore_coldstart.go
	imported  bool   // they come from a backup, so the shared store does not have them yet
}

// failovers runs the failovers of this node one after another.
type failovers struct {
	n *clusterNode
	// done is the last membership index for which all failovers are complete.
	done atomic.Uint64

	mu    sync.Mutex
	queue []*failover
	busy  bool
	// restoring is the membership index whose sessions are being restored; 0 if there is none.
	restoring uint64
	// ending is set while the held messages are delivered after the last failover. Messages are
	// not held for longer then.
	ending  bool
	held    []heldMessage
	endedAt time.Time // of the last failover
	// unreadable has the sessions that cannot be read because the shared store fails; nil if there
	// are none.
	unreadable atomic.Pointer[unreadableIndex]
	idle       chan struct{} // closed, and replaced, when the state of the failovers changes

	wake chan struct{}
}

func (q *failovers) init(n *clusterNode) {
	q.n = n
	q.idle = make(chan struct{})
	q.wake = make(chan struct{}, 1)
}

// add queues failovers that belong together. It is called on Apply's goroutine, or within
// Member.WithinTerm.
func (q *failovers) add(list ...*failover) {
	q.mu.Lock()
	q.queue = append(q.queue, list...)
	if x := q.unreadable.Load(); x != nil {
		for _, f := range list {
			f.list(x)
		}
	}
	q.mu.Unlock()
	q.n.logStore.Park()
	syncx.Notify(q.wake)
}

// advance records a membership index, after its failovers have been queued.
func (q *failovers) advance(index uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.n.EndChange(index)
	if !q.pending() && q.n.IsUp() {
		q.done.Store(index)
	}
	q.notify()
}

// pending reports whether failovers are queued or in progress. The caller holds q.mu.
func (q *failovers) pending() bool { return q.busy || len(q.queue) > 0 }

// inProgress reports whether sessions are being restored.
func (q *failovers) inProgress() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pending()
}

// isLongDone reports whether all messages have arrived that were on their way to a failed node.
func (q *failovers) isLongDone() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.pending() && time.Since(q.endedAt) > dedup.RerouteTimeout
}

// notify wakes everybody who waits in until. The caller holds q.mu.
func (q *failovers) notify() {
	close(q.idle)
	q.idle = make(chan struct{})
	syncx.Notify(q.n.adoptions.wake)
}

// Await returns when the sessions of all failovers so far are ready.
func (q *failovers) Await(ctx context.Context) error {
	return q.until(ctx, func() bool { return !q.pending() })
}

// awaitReadable is Await, except that it does not wait for sessions that cannot be read.
func (q *failovers) awaitReadable(ctx context.Context) error {
	return q.until(ctx, func() bool { return !q.pending() || q.unreadable.Load() != nil })
}

// awaitReadableIndex is awaitDone, except that it does not wait for sessions that cannot be read.
//
// Once this node has stopped receiving, it always returns ErrClosed. Otherwise a message could be
// accepted after one that was not. The successors would then take the earlier one for a message
// that its session has received, and it would be lost; see reroute.Seen.IsBelowWatermark.
func (q *failovers) awaitReadableIndex(ctx context.Context, index uint64) error {
	if q.n.HasStoppedReceiving() {
		return errs.ErrClosed
	}
	if index <= q.done.Load() {
		return nil
	}
	return q.until(ctx, func() bool {
		return index <= q.done.Load() || (q.unreadable.Load() != nil && index <= q.n.AppliedIndex())
	})
}

// AwaitIndex returns when this node has applied a membership change. It does not wait for the
// sessions that this node must restore because of it.
func (q *failovers) AwaitIndex(ctx context.Context, index uint64) error {
	return q.until(ctx, func() bool { return index <= q.n.AppliedIndex() })
}

// awaitDone returns when this node has applied a membership change, and has restored the sessions
// that it got by it.
func (q *failovers) awaitDone(ctx context.Context, index uint64) error {
	if index <= q.done.Load() {
		return nil
	}
	return q.until(ctx, func() bool { return index <= q.done.Load() })
}

func (q *failovers) until(ctx context.Context, enough func() bool) error {
	for {
		q.mu.Lock()
		ok := enough()
		idle := q.idle
		q.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-idle:
		case <-ctx.Done():
			return ctx.Err()
		case <-q.n.StoppedReceiving():
			return errs.ErrClosed
		}
	}
}

// RestoredIndex returns the last membership index up to which this node has restored all sessions.
// Messages that are held for them may not have been delivered yet.
func (q *failovers) RestoredIndex() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.restoring != 0 {
		return q.restoring - 1
	}
	for _, f := range q.queue {
		if !f.discard {
			return f.index - 1
		}
	}
	return q.n.AppliedIndex()
}

// markRestored records that the sessions of the current failover exist.
func (q *failovers) markRestored() {
	q.mu.Lock()
	q.restoring = 0
	q.mu.Unlock()
}

// run runs the failovers until the node stops.
func (q *failovers) run() {
	for {
		q.mu.Lock()
		var f *failover
		if len(q.queue) > 0 {
			f = q.queue[0]
			q.queue[0] = nil // or the array would keep all its sessions in memory
			q.queue = q.queue[1:]
			q.busy = true
			q.restoring = f.index
		}
		q.mu.Unlock()
		if f == nil {
			select {
			case <-q.wake:
				continue
			case <-q.n.Context().Done():
				q.abandon(packets.ServerShuttingDown)
				return
			}
		}
		if f.discard {
			q.n.adoptions.discard(f.term)
			q.n.DiscardAll()
			// These messages were held for sessions that this node no longer has.
			q.abandon(packets.ServerUnavailable)
			if f.afterDiscard != nil {
				f.afterDiscard()
			}
		} else {
			q.n.runFailover(f)
		}
		q.n.logStore.Unpark()
		q.finish()
	}
}

// finish ends a failover. After the last one, it delivers the messages that are still held, and
// those that arrive meanwhile after them.
func (q *failovers) finish() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ending = true
	for len(q.queue) == 0 && len(q.held) > 0 {
		held := q.held
		q.held = nil
		q.mu.Unlock()
		for _, h := range inOrder(held) {
			q.n.deliverHeld(h)
		}
		q.mu.Lock()
	}
	q.busy, q.ending = false, false
	q.endedAt = time.Now()
	if !q.pending() && q.n.IsUp() {
		q.done.Store(q.n.AppliedIndex())
	}
	q.notify()
}

// inClientOrder returns the elements of a list in the order of their ClientIDs. The engine keeps
// sessions and filters sorted, and adds them about twice as fast in that order.
func inClientOrder[T any](list []T, clientID func(*T) string) []*T {
	ordered := make([]*T, len(list))
	for i := range list {
		ordered[i] = &list[i]
	}
	slices.SortFunc(ordered, func(a, b *T) int { return strings.Compare(clientID(a), clientID(b)) })
	return ordered
}

// runFailover restores the sessions of one failover.
func (n *clusterNode) runFailover(f *failover) {
	if f.begun != nil {
		<-f.begun
	}
	if f.adoption != nil {
		n.takeOwnSessions(f)
	}
	n.checkRerouting(f)
	if f.adoption != nil {
		n.Spawn(func() { n.adoptions.run(f.adoption) })
	}
	if !f.imported {
		n.placement.loadFailover(f)
	}
	create := n.RestoreSession
	if f.coldStart {
		create = n.RestoreFromColdStart
	}
	restored := make([]*engine.Session, 0, len(f.sessions))
	clientID := func(in *engine.FailoverSession) string { return in.ClientID }
	for _, in := range inClientOrder(f.sessions, clientID) {
		s := create(in)
		s.Place().SetTerm(f.term)
		restored = append(restored, s)
	}
	if f.adoption != nil && f.failed == n.Name() { // no inherited route tells which messages wait
		_ = awaitAdopted(n.Context(), f.adoption)
	}
	n.failovers.markRestored()
	if f.failed != n.Name() {
		// Now all messages that this node had sent to the failed one are held, in front of later
		// ones.
		_, _ = n.Forwarder.Rerouting().Await(n.Context())
	}
	n.Routes().AnnounceAgain(f.filters)
	// A message that is just being routed may have been matched before these sessions existed. It
	// must still find the routes to them.
	_ = n.Routing().Wait(n.Context())
	n.remote.release(f.index)
	_ = n.Routing().Wait(n.Context())
	for _, h := range n.failovers.release(f.index) {
		n.deliverHeld(h)
	}
	for _, s := range restored {
		s.Place().FinishRestore()
		if s.Expiry() == 0 && !n.placement.isColdStart() {
			// The session was to end with its connection. Messages that it had for shared groups
			// are redelivered to other members. During a cold start, these may not exist yet, and
			// the session expires when the node serves clients.
			n.Spawn(s.End)
		}
	}
	n.b.WakeGroupsNamed(f.filters...) // the failed node may have been redelivering
	if len(restored) > 0 && !f.coldStart {
		n.Log().Info("sessions adopted", "node", f.failed, "sessions", len(restored))
	}
}
