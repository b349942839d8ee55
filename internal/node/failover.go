package node

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Sessions of lost nodes (guarantee 5). When the cluster removes a lost node, the remaining nodes
// are its heirs: each inherits some of its persistent sessions (inheritance.go). A node that
// comes back after a restart inherits its own sessions. One entry of the replicated log gives the
// sessions and their routes to the heirs. From then on messages are routed to an heir, which may
// not have created the sessions yet:
//
//   - A message from another node carries the log index that its sender had applied. The heir
//     accepts it only when it has applied the same index, and has created the sessions that it
//     inherited there.
//   - A message from a publisher that is connected to the heir itself is held until the
//     sessions exist.
//
// Messages that were sent to the lost node, and that it had not accepted, are sent to all its
// heirs, for the adopted sessions only. They arrive before everything that is sent to an heir
// later (reroute.go). If a message reaches a session both ways, its ID shows that.

// failover is what this node does for one entry of the replicated log: it adopts sessions, or, if
// the cluster has removed this node, deletes all its sessions.
type failover struct {
	index    uint64
	failed   string
	discard  bool
	sessions []engine.FailoverSession
	filters  []string // routes that this node may have inherited too
	// begun is closed when the log entry is applied; nil if nothing has to wait for that.
	begun     chan struct{}
	term      uint64 // of this node; see givenup.go
	coldStart bool   // the sessions are those of an earlier cluster; see coldstart.go
}

// failovers carries out the adoptions one after another. A step is a log index at which a node
// has joined or was lost.
type failovers struct {
	n *clusterNode
	// done is the last step for which all adoptions are complete.
	done atomic.Uint64

	mu    sync.Mutex
	queue []*failover
	busy  bool
	// restoring is the step whose sessions are being created; 0 if there is none.
	restoring uint64
	// ending is set while the held messages are delivered after the last adoption. Messages are
	// not held for longer then.
	ending bool
	held   []heldMessage
	// sessions that cannot be read because the shared store fails; nil if there are none
	unreadable atomic.Pointer[unreadableIndex]
	idle       chan struct{} // closed, and replaced, when the state of the adoptions changes

	wake chan struct{}
}

func (q *failovers) init(n *clusterNode) {
	q.n, q.idle, q.wake = n, make(chan struct{}), make(chan struct{}, 1)
}

// add queues adoptions that belong together. It is called on Apply's goroutine, or while the
// membership is held.
func (q *failovers) add(steps ...*failover) {
	q.mu.Lock()
	q.queue = append(q.queue, steps...)
	if x := q.unreadable.Load(); x != nil {
		for _, a := range steps {
			a.list(x)
		}
	}
	q.mu.Unlock()
	q.n.logStore.Park()
	syncx.Notify(q.wake)
}

// advance records a step, after its adoptions have been queued.
func (q *failovers) advance(index uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.n.EndChange(index)
	if !q.pending() && q.n.IsUp() {
		q.done.Store(index)
	}
	q.notify()
}

// pending reports whether adoptions are queued or in progress. The caller holds q.mu.
func (q *failovers) pending() bool { return q.busy || len(q.queue) > 0 }

// inProgress reports whether sessions are being adopted.
func (q *failovers) inProgress() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pending()
}

// notify wakes everybody who waits in until. The caller holds q.mu.
func (q *failovers) notify() {
	close(q.idle)
	q.idle = make(chan struct{})
}

// Await returns when all sessions that this node has inherited so far are ready.
func (q *failovers) Await(ctx context.Context) error {
	return q.until(ctx, func() bool { return !q.pending() })
}

// awaitReadable is await, except that it does not wait for sessions that cannot be read.
func (q *failovers) awaitReadable(ctx context.Context) error {
	return q.until(ctx, func() bool { return !q.pending() || q.unreadable.Load() != nil })
}

// awaitReadableIndex is awaitDone, except that it does not wait for sessions that cannot be read.
//
// When this node leaves, it returns ErrClosed from some moment on, even if the step is readable.
// Otherwise a message could be accepted behind one that was not. The heirs would then take the
// earlier one for a message that its session has had, and it would be lost; see isBelowWatermark.
func (q *failovers) awaitReadableIndex(ctx context.Context, index uint64) error {
	select {
	case <-q.n.StoppedReceiving():
		return errs.ErrClosed
	default:
	}
	if index <= q.done.Load() {
		return nil
	}
	return q.until(ctx, func() bool {
		return index <= q.done.Load() || (q.unreadable.Load() != nil && index <= q.n.AppliedIndex())
	})
}

// AwaitIndex returns when this node has applied a step. It does not wait for the sessions that this
// node has inherited in it.
func (q *failovers) AwaitIndex(ctx context.Context, index uint64) error {
	return q.until(ctx, func() bool { return index <= q.n.AppliedIndex() })
}

// awaitDone returns when this node has applied a step, and the sessions that it inherited in it
// are ready.
func (q *failovers) awaitDone(ctx context.Context, index uint64) error {
	if index <= q.done.Load() {
		return nil
	}
	return q.until(ctx, func() bool { return index <= q.done.Load() })
}

func (q *failovers) until(ctx context.Context, enough func() bool) error {
	for {
		q.mu.Lock()
		ok, idle := enough(), q.idle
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

// RestoredIndex returns the last step up to which this node has created all sessions that it has
// inherited. Messages that are held for them may not have been delivered yet.
func (q *failovers) RestoredIndex() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.restoring != 0 {
		return q.restoring - 1
	}
	for _, a := range q.queue {
		if !a.discard {
			return a.index - 1
		}
	}
	return q.n.AppliedIndex()
}

// markRestored records that the sessions of the present step exist.
func (q *failovers) markRestored() {
	q.mu.Lock()
	q.restoring = 0
	q.mu.Unlock()
}

// run carries out the adoptions until the node stops.
func (q *failovers) run() {
	for {
		q.mu.Lock()
		var a *failover
		if len(q.queue) > 0 {
			a, q.queue, q.busy = q.queue[0], q.queue[1:], true
			q.restoring = a.index
		}
		q.mu.Unlock()
		if a == nil {
			select {
			case <-q.wake:
				continue
			case <-q.n.Context().Done():
				q.abandon(packets.ServerShuttingDown)
				return
			}
		}
		if a.discard {
			q.n.DiscardAll()
			// These messages were held for sessions that this node no longer has.
			q.abandon(packets.ServerUnavailable)
		} else {
			q.n.runFailover(a)
		}
		q.n.logStore.Unpark()
		q.finish()
	}
}

// finish ends an adoption. After the last one, it delivers the messages that are still held, and
// those that arrive meanwhile behind them.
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
	if !q.pending() && q.n.IsUp() {
		q.done.Store(q.n.AppliedIndex())
	}
	q.notify()
}

// runFailover creates the sessions of one step.
func (n *clusterNode) runFailover(a *failover) {
	if a.begun != nil {
		<-a.begun
	}
	n.placement.loadFailover(a)
	create := n.RestoreSession
	if a.coldStart {
		create = n.RestoreFromColdStart
	}
	made := make([]*engine.Session, 0, len(a.sessions))
	for i := range a.sessions {
		made = append(made, create(&a.sessions[i]))
		made[i].SetTerm(a.term)
	}
	n.failovers.markRestored()
	if a.failed != n.Name() {
		// Now all messages that this node had sent to the lost one are held, in front of later
		// ones.
		_, _ = n.Forwarder.Rerouting().Await(n.Context())
	}
	n.Routes().AnnounceAgain(a.filters)
	// A message that is just being routed may have been matched before these sessions existed. It
	// must still find the routes to them.
	_ = n.Routing().Wait(n.Context())
	n.remote.release(a.index)
	_ = n.Routing().Wait(n.Context())
	for _, h := range n.failovers.release(a.index) {
		n.deliverHeld(h)
	}
	for _, s := range made {
		s.FinishRestore()
		if s.Expiry() == 0 && !n.placement.isColdStart() {
			// The session was to end with its connection. Messages that it had for shared groups
			// are handed on to other members. During a cold start, these may not exist yet, and the
			// session expires when the node serves clients.
			n.Spawn(s.End)
		}
	}
	n.b.WakeGroupsNamed(a.filters...) // the lost node may have been handing on
	if len(made) > 0 {
		n.Log().Info("sessions adopted", "node", a.failed, "sessions", len(made))
	}
}
