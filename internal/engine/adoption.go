package engine

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/fsm"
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

// inherited is a session that this node has inherited.
type inherited = fsm.Inherited

// adoption is what this node does for one entry of the replicated log: it adopts sessions, or, if
// the cluster has removed this node, deletes all its sessions.
type adoption struct {
	index    uint64
	lost     string
	discard  bool
	sessions []inherited
	filters  []string // routes that this node may have inherited too
	// begun is closed when the log entry is applied; nil if nothing has to wait for that.
	begun      chan struct{}
	membership uint64 // of this node; see givenup.go
	restored   bool   // the sessions are those of an earlier cluster; see coldstart.go
}

// adoptions carries out the adoptions one after another. A step is a log index at which a node
// has joined or was lost.
type adoptions struct {
	n *clusterNode
	// done is the last step for which all adoptions are complete.
	done atomic.Uint64

	mu    sync.Mutex
	queue []*adoption
	busy  bool
	// making is the step whose sessions are being created; 0 if there is none.
	making uint64
	// ending is set while the held messages are delivered after the last adoption. Messages are
	// not held for longer then.
	ending bool
	held   []heldMessage
	// sessions that cannot be read because the shared store fails; nil if there are none
	unread atomic.Pointer[unread]
	idle   chan struct{} // closed, and replaced, when the state of the adoptions changes

	wake chan struct{}
}

func (q *adoptions) init(n *clusterNode) {
	q.n, q.idle, q.wake = n, make(chan struct{}), make(chan struct{}, 1)
}

// add queues adoptions that belong together. It is called on Apply's goroutine, or while the
// membership is held.
func (q *adoptions) add(steps ...*adoption) {
	q.mu.Lock()
	q.queue = append(q.queue, steps...)
	if x := q.unread.Load(); x != nil {
		for _, a := range steps {
			a.list(x)
		}
	}
	q.mu.Unlock()
	q.n.replication.park()
	notify(q.wake)
}

// reach records a step, after its adoptions have been queued.
func (q *adoptions) reach(index uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.n.endStep(index)
	if !q.pending() && q.n.isUp() {
		q.done.Store(index)
	}
	q.stir()
}

// pending reports whether adoptions are queued or in progress. The caller holds q.mu.
func (q *adoptions) pending() bool { return q.busy || len(q.queue) > 0 }

// inProgress reports whether sessions are being adopted.
func (q *adoptions) inProgress() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.pending()
}

// stir wakes everybody who waits in until. The caller holds q.mu.
func (q *adoptions) stir() {
	close(q.idle)
	q.idle = make(chan struct{})
}

// await returns when all sessions that this node has inherited so far are ready.
func (q *adoptions) await(ctx context.Context) error {
	return q.until(ctx, func() bool { return !q.pending() })
}

// awaitReadable is await, except that it does not wait for sessions that cannot be read.
func (q *adoptions) awaitReadable(ctx context.Context) error {
	return q.until(ctx, func() bool { return !q.pending() || q.unread.Load() != nil })
}

// awaitReadableStep is awaitStep, except that it does not wait for sessions that cannot be read.
//
// When this node leaves, it returns ErrClosed from some moment on, even if the step is readable.
// Otherwise a message could be accepted behind one that was not. The heirs would then take the
// earlier one for a message that its session has had, and it would be lost; see passedBy.
func (q *adoptions) awaitReadableStep(ctx context.Context, index uint64) error {
	select {
	case <-q.n.stoppedReceiving():
		return ErrClosed
	default:
	}
	if index <= q.done.Load() {
		return nil
	}
	return q.until(ctx, func() bool {
		return index <= q.done.Load() || (q.unread.Load() != nil && index <= q.n.appliedStep())
	})
}

// awaitTaken returns when this node has applied a step. It does not wait for the sessions that this
// node has inherited in it.
func (q *adoptions) awaitTaken(ctx context.Context, index uint64) error {
	return q.until(ctx, func() bool { return index <= q.n.appliedStep() })
}

// awaitStep returns when this node has applied a step, and the sessions that it inherited in it
// are ready.
func (q *adoptions) awaitStep(ctx context.Context, index uint64) error {
	if index <= q.done.Load() {
		return nil
	}
	return q.until(ctx, func() bool { return index <= q.done.Load() })
}

func (q *adoptions) until(ctx context.Context, enough func() bool) error {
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
		case <-q.n.stoppedReceiving():
			return ErrClosed
		}
	}
}

// made returns the last step up to which this node has created all sessions that it has
// inherited. Messages that are held for them may not have been delivered yet.
func (q *adoptions) made() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.making != 0 {
		return q.making - 1
	}
	for _, a := range q.queue {
		if !a.discard {
			return a.index - 1
		}
	}
	return q.n.appliedStep()
}

// haveMade records that the sessions of the present step exist.
func (q *adoptions) haveMade() {
	q.mu.Lock()
	q.making = 0
	q.mu.Unlock()
}

// run carries out the adoptions until the node stops.
func (q *adoptions) run() {
	for {
		q.mu.Lock()
		var a *adoption
		if len(q.queue) > 0 {
			a, q.queue, q.busy = q.queue[0], q.queue[1:], true
			q.making = a.index
		}
		q.mu.Unlock()
		if a == nil {
			select {
			case <-q.wake:
				continue
			case <-q.n.life.Done():
				q.abandon(packets.ServerShuttingDown)
				return
			}
		}
		if a.discard {
			q.n.discardAll()
			// These messages were held for sessions that this node no longer has.
			q.abandon(packets.ServerUnavailable)
		} else {
			q.n.adopt(a)
		}
		q.n.replication.unpark()
		q.finish()
	}
}

// finish ends an adoption. After the last one, it delivers the messages that are still held, and
// those that arrive meanwhile behind them.
func (q *adoptions) finish() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ending = true
	for len(q.queue) == 0 && len(q.held) > 0 {
		held := q.held
		q.held = nil
		q.mu.Unlock()
		for _, h := range inOrder(held) {
			q.n.deliverInherited(h)
		}
		q.mu.Lock()
	}
	q.busy, q.ending = false, false
	if !q.pending() && q.n.isUp() {
		q.done.Store(q.n.appliedStep())
	}
	q.stir()
}

// adopt creates the sessions of one step.
func (n *clusterNode) adopt(a *adoption) {
	if a.begun != nil {
		<-a.begun
	}
	n.homes.loadInherited(a)
	create := n.makeInherited
	if a.restored {
		create = n.makeRestored
	}
	made := make([]*session, 0, len(a.sessions))
	for i := range a.sessions {
		made = append(made, create(&a.sessions[i]))
		made[i].belongToTerm(a.membership)
	}
	n.adoptions.haveMade()
	if a.lost != n.name() {
		// Now all messages that this node had sent to the lost one are held, in front of later
		// ones.
		_, _ = n.rerouting.await(n.life)
	}
	n.routes.touchThese(a.filters)
	// A message that is just being routed may have been matched before these sessions existed. It
	// must still find the routes to them.
	_ = n.gate.pass(n.life)
	n.remote.release(a.index)
	_ = n.gate.pass(n.life)
	for _, h := range n.adoptions.release(a.index) {
		n.deliverInherited(h)
	}
	for _, s := range made {
		s.adoptionEnds()
		if s.expiry == 0 && !n.homes.isColdStart() {
			// The session was to end with its connection. Messages that it had for shared groups
			// are handed on to other members. During a cold start, these may not exist yet, and the
			// session expires when the node serves clients.
			n.spawn(s.end)
		}
	}
	n.b.wakeGroupsNamed(a.filters...) // the lost node may have been handing on
	if len(made) > 0 {
		n.log.Info("sessions adopted", "node", a.lost, "sessions", len(made))
	}
}
