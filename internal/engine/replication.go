package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// replication proposes the changes of persistent sessions to the replicated log, so that all
// nodes know these sessions. Changes gather in each session. While one group of changes is being
// proposed, the next one gathers, and a message that is acknowledged in that time is not
// replicated at all. changes.go has the changes of a session, and package fsm applies them.
type replication struct {
	noSteps
	n *member
	// unreadable reports whether this node has inherited sessions that it cannot read.
	unreadable func() bool
	// narrow is set if the nodes share a store. The replicated log then records only that a
	// session exists, and the store has its messages.
	narrow bool

	mu      sync.Mutex
	dirty   []*session // sessions with changes, in the order of the first change
	waiters []*acceptance
	stable  bool // at least one of waiters waits for disks
	// behind is set if the disks of a majority may not have everything that was proposed.
	behind bool
	closed error         // the error of a Replicator that was closed
	parked []waiting     // waits that begin after the adoptions
	adopts int           // number of adoptions in progress
	bytes  atomic.Int64  // of messages whose changes are not replicated yet
	room   broadcast     // bytes has fallen
	last   *changeGroup  // the group that is being proposed; nil if there is none
	idle   chan struct{} // closed, and replaced, when a group is complete
	wake   chan struct{}
}

// changeGroup is a group of changes that is proposed together.
type changeGroup struct {
	left    int // commands without a result, plus 1 while more are being added
	stable  bool
	sent    bool // at least one command was proposed
	err     error
	owed    bool // it has failed, and the next group begins with its sessions
	waiters []*acceptance
	changed []*session
	bytes   int // to be given back
	size    int // of the messages in it; see add
}

// waiting is an acceptance that will wait later, when begin is called.
type waiting struct {
	a     *acceptance
	begin func()
	// membership is that of this node when the wait was parked; see givenup.go.
	membership uint64
}

const (
	// replicationHigh is how many bytes may wait to be replicated before connections are no
	// longer read. A Replicator accepts twice as much, since each connection may still have a
	// batch of packets in hand.
	replicationHigh = 32 << 20
	// changesChunk is the approximate size of a command with changes.
	changesChunk = 1 << 20
	// replicationRetry is the pause before changes that failed are proposed again.
	replicationRetry = time.Second
)

// newReplication returns the store of a node. For narrow and unreadable, see the fields.
func newReplication(n *member, narrow bool, unreadable func() bool) *replication {
	return &replication{
		n: n, narrow: narrow, unreadable: unreadable,
		idle: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// changes returns the changes of a session that are not proposed yet. The caller holds s.mu.
func (r *replication) changes(s *session) *sessionChanges {
	c := pendingChanges(s)
	if c == nil {
		c = new(sessionChanges)
		s.setChanges(c)
		r.mu.Lock()
		r.dirty = append(r.dirty, s)
		r.mu.Unlock()
		r.signal()
	}
	return c
}

// pendingChanges is changes, but returns nil if there are none. The caller holds s.mu.
func pendingChanges(s *session) *sessionChanges {
	c, _ := s.changes.(*sessionChanges)
	return c
}

func (r *replication) signal() {
	notify(r.wake)
}

// await makes a wait until all changes so far are in the replicated log, and, with
// DurabilityFsync, on the disks of a majority.
func (r *replication) await(a *acceptance, d Durability) {
	if d == DurabilityMemory {
		return
	}
	stable := d == DurabilityFsync
	r.mu.Lock()
	nothing := !r.parks() && len(r.dirty) == 0 && r.last == nil && !(stable && r.behind)
	closed := r.closed != nil
	r.mu.Unlock()
	switch {
	case closed: // run may have ended
		a.add()
		a.finish(packets.ServerShuttingDown)
	case !nothing:
		a.add()
		r.enqueue(a, d)
	}
}

// awaitPatient is await, because replication never gives up on changes: they are replicated, or
// another node has the session.
func (r *replication) awaitPatient(a *acceptance, d Durability) { r.await(a, d) }

// enqueue calls a.finish, on another goroutine, when the changes so far are replicated.
func (r *replication) enqueue(a *acceptance, d Durability) {
	stable := d == DurabilityFsync
	r.mu.Lock()
	switch {
	case r.parks():
		r.parkWait(a, func() { r.enqueue(a, d) })
	case len(r.dirty) == 0 && r.last != nil && (r.last.stable || !stable):
		r.last.waiters = append(r.last.waiters, a)
	default:
		r.waiters = append(r.waiters, a)
		r.stable = r.stable || stable
	}
	r.mu.Unlock()
	r.signal()
}

// park makes new waits last until unpark. It is called while sessions are being adopted, because
// messages that are held for them are not among the changes yet.
func (r *replication) park() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.adopts++
}

// later adds one to the count of a and returns true if new waits last until unpark. Then it calls
// begin, which gives the count back when the wait is over.
func (r *replication) later(a *acceptance, begin func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.parks() {
		return false
	}
	a.add()
	r.parkWait(a, begin)
	return true
}

// parkWait makes a wait last until release. The caller holds r.mu.
func (r *replication) parkWait(a *acceptance, begin func()) {
	r.parked = append(r.parked, waiting{a, begin, r.n.term()})
}

// parks reports whether new waits last until unpark. They do not if the sessions cannot be read,
// because then messages for them are refused. The caller holds r.mu.
func (r *replication) parks() bool {
	return r.adopts > 0 && !r.unreadable()
}

func (r *replication) unpark() {
	r.mu.Lock()
	r.adopts--
	r.mu.Unlock()
	r.release()
}

// release lets parked waits continue if parks is false.
func (r *replication) release() {
	r.mu.Lock()
	var waiters []waiting
	if !r.parks() {
		waiters, r.parked = r.parked, nil
	}
	r.mu.Unlock()
	for _, w := range waiters {
		w.a.add()
		w.begin()
		code := packets.Success
		if w.membership != r.n.term() { // the changes may have been dropped
			code = packets.ServerUnavailable
		}
		w.a.finish(code)
	}
}

func (r *replication) storeLog() *storeLog { return nil }

func (r *replication) awaitTaker(to *routing) { r.await(to.acceptance(), to.durability) }

// drop deletes the changes of a session that another node has now. The caller holds s.mu.
func (r *replication) drop(s *session) {
	if c := pendingChanges(s); c != nil {
		r.bytes.Add(-int64(c.cost))
		s.setChanges(nil)
	}
}

// adopted stores the time of disconnection of an adopted session.
func (r *replication) adopted(s *session, _ bool) { s.logMeta() }

// run proposes changes until ctx ends. Those who still wait then get an error.
func (r *replication) run(ctx context.Context) {
	for {
		select {
		case <-r.wake:
		case <-ctx.Done():
			r.fail()
			return
		}
		g := r.propose()
		// The next group gathers while this one is on its way.
		r.mu.Lock()
		idle, busy := r.idle, r.last != nil
		r.mu.Unlock()
		if busy {
			select {
			case <-idle:
			case <-ctx.Done():
			}
		}
		if g != nil && ctx.Err() == nil && g.err != nil {
			r.again(g)
		}
	}
}

// fail ends all waits with an error when the node stops.
func (r *replication) fail() {
	r.mu.Lock()
	waiters := slices.Clone(r.waiters)
	for _, w := range r.parked {
		waiters = append(waiters, w.a)
	}
	r.waiters, r.parked = nil, nil
	r.mu.Unlock()
	for _, a := range waiters {
		a.finish(packets.ServerShuttingDown)
	}
}

// propose proposes the changes that have gathered, and returns their group, or nil.
func (r *replication) propose() *changeGroup {
	r.mu.Lock()
	if len(r.dirty) == 0 && len(r.waiters) == 0 {
		r.mu.Unlock()
		return nil
	}
	g := &changeGroup{
		left: 1, stable: r.stable, err: r.closed, waiters: r.waiters, changed: r.dirty,
	}
	r.dirty, r.waiters, r.stable = nil, nil, false
	r.last = g
	mustSync := g.stable && r.behind
	r.mu.Unlock()
	var err error
	r.n.withinTerm(func() { err = r.sendGroup(g, mustSync) })
	r.done(g, err)
	return g
}

// sendGroup encodes the changes of a group and gives them to the Replicator. If mustSync is set, it
// proposes a command even if nothing has changed. It returns errLost if it has left out sessions.
func (r *replication) sendGroup(g *changeGroup, mustSync bool) (err error) {
	enc := new(fsm.Encoder)
	for _, s := range g.changed {
		s.visit(func() {
			c := pendingChanges(s)
			s.setChanges(nil)
			if c != nil {
				g.bytes += c.cost
			}
			if enc.Len() >= changesChunk && !c.fitsInto(enc) {
				r.send(g, enc.Take())
			}
			switch {
			case s.phase == phaseLost || s.isOutdated():
				err = errLost
			case c != nil && s.phase == phaseSettling:
				own := fsm.EncoderAfterMove()
				r.add(own, g, s, c)
				r.send(g, own.Take())
			case c != nil && s.phase != phaseMoved: // otherwise the new home has the changes
				r.add(enc, g, s, c)
			}
		})
	}
	cmd := enc.Take()
	if cmd == nil && mustSync {
		cmd = fsm.NoChangesCommand() // makes a majority write the earlier entries to disk
	}
	if cmd != nil {
		r.send(g, cmd)
	}
	return err
}

// errLost is the error for changes of sessions that other nodes have inherited, because the
// cluster has removed this node.
var errLost = fmt.Errorf("%w: the cluster has given this node up", ErrNotReplicated)

func (r *replication) send(g *changeGroup, cmd []byte) {
	r.mu.Lock()
	g.left++
	g.sent = true
	r.behind = true
	r.mu.Unlock()
	propose := r.n.c.ProposeAsync
	if g.stable {
		propose = r.n.c.ProposeStable
	}
	propose(cmd, func(_ any, err error) { r.done(g, err) })
}

// done handles the result of one command, and completes the group after the last one.
func (r *replication) done(g *changeGroup, err error) {
	if errors.Is(err, ErrResultUnknown) {
		err = nil // it was applied
	}
	r.noticeClose(err)
	r.mu.Lock()
	if err != nil {
		g.err = errors.Join(g.err, err)
	}
	g.left--
	if g.left > 0 {
		r.mu.Unlock()
		return
	}
	waiters := g.waiters
	g.waiters = nil
	if r.last == g {
		r.last = nil
	}
	code := packets.Success
	if g.err != nil {
		code = r.failed(g)
	}
	if g.sent && g.stable && g.err == nil {
		r.behind = false
	}
	r.bytes.Add(-int64(g.bytes))
	r.room.wakeAll()
	close(r.idle)
	r.idle = make(chan struct{})
	again := len(r.dirty) > 0 || len(r.waiters) > 0
	r.mu.Unlock()
	for _, a := range waiters {
		a.finish(code)
	}
	if again {
		r.signal()
	}
}
