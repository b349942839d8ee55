package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// logStore proposes the changes of persistent sessions to the replicated log, so that all
// nodes know these sessions. Changes gather in each session. While one group of changes is being
// proposed, the next one gathers, and a message that is acknowledged in that time is not
// replicated at all. changes.go has the changes of a session, and package fsm applies them.
type logStore struct {
	noSteps
	n *member
	// unreadable reports whether this node has inherited sessions that it cannot read.
	unreadable func() bool
	// metadataOnly is set if the nodes share a store. The replicated log then records only that a
	// session exists, and the store has its messages.
	metadataOnly bool

	mu      sync.Mutex
	dirty   []*session // sessions with changes, in the order of the first change
	waiters []*pending
	stable  bool // at least one of waiters waits for disks
	// behind is set if the disks of a majority may not have everything that was proposed.
	behind    bool
	closed    error         // the error of a Replicator that was closed
	parked    []parkedWait  // waits that begin after the adoptions
	failovers int           // number of adoptions in progress
	bytes     atomic.Int64  // of messages whose changes are not replicated yet
	room      broadcast     // bytes has fallen
	last      *changeGroup  // the group that is being proposed; nil if there is none
	idle      chan struct{} // closed, and replaced, when a group is complete
	wake      chan struct{}
}

// changeGroup is a group of changes that is proposed together.
type changeGroup struct {
	left    int // commands without a result, plus 1 while more are being added
	stable  bool
	sent    bool // at least one command was proposed
	err     error
	owed    bool // it has failed, and the next group begins with its sessions
	waiters []*pending
	changed []*session
	bytes   int // to be given back
	size    int // of the messages in it; see add
}

// parkedWait is an acceptance that will wait later, when begin is called.
type parkedWait struct {
	a     *pending
	begin func()
	// term is that of this node when the wait was parked; see givenup.go.
	term uint64
}

const (
	// maxUnreplicatedBytes is how many bytes may wait to be replicated before connections are no
	// longer read. A Replicator accepts twice as much, since each connection may still have a
	// batch of packets in hand.
	maxUnreplicatedBytes = 32 << 20
	// commandBytes is the approximate size of a command with changes.
	commandBytes = 1 << 20
)

// newLogStore returns the store of a node. For narrow and unreadable, see the fields.
func newLogStore(n *member, narrow bool, unreadable func() bool) *logStore {
	return &logStore{
		n: n, metadataOnly: narrow, unreadable: unreadable,
		idle: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// changes returns the changes of a session that are not proposed yet. The caller holds s.mu.
func (r *logStore) changes(s *session) *sessionChanges {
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

func (r *logStore) signal() {
	notify(r.wake)
}

// await makes a wait until all changes so far are in the replicated log, and, with
// DurabilityFsync, on the disks of a majority.
func (r *logStore) await(a *pending, d Durability) {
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

// awaitDespiteFailure is await, because replication never gives up on changes: they are replicated, or
// another node has the session.
func (r *logStore) awaitDespiteFailure(a *pending, d Durability) { r.await(a, d) }

// enqueue calls a.finish, on another goroutine, when the changes so far are replicated.
func (r *logStore) enqueue(a *pending, d Durability) {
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
func (r *logStore) park() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failovers++
}

// later adds one to the count of a and returns true if new waits last until unpark. Then it calls
// begin, which gives the count back when the wait is over.
func (r *logStore) later(a *pending, begin func()) bool {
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
func (r *logStore) parkWait(a *pending, begin func()) {
	r.parked = append(r.parked, parkedWait{a, begin, r.n.term()})
}

// parks reports whether new waits last until unpark. They do not if the sessions cannot be read,
// because then messages for them are refused. The caller holds r.mu.
func (r *logStore) parks() bool {
	return r.failovers > 0 && !r.unreadable()
}

func (r *logStore) unpark() {
	r.mu.Lock()
	r.failovers--
	r.mu.Unlock()
	r.release()
}

// release lets parked waits continue if parks is false.
func (r *logStore) release() {
	r.mu.Lock()
	var waiters []parkedWait
	if !r.parks() {
		waiters, r.parked = r.parked, nil
	}
	r.mu.Unlock()
	for _, w := range waiters {
		w.a.add()
		w.begin()
		code := packets.Success
		if w.term != r.n.term() { // the changes may have been dropped
			code = packets.ServerUnavailable
		}
		w.a.finish(code)
	}
}

func (r *logStore) kvWriter() *writer { return nil }

func (r *logStore) awaitTaker(to *routed) { r.await(to.pending(), to.durability) }

// drop deletes the changes of a session that another node has now. The caller holds s.mu.
func (r *logStore) drop(s *session) {
	if c := pendingChanges(s); c != nil {
		r.bytes.Add(-int64(c.cost))
		s.setChanges(nil)
	}
}

// restored stores the time of disconnection of an adopted session.
func (r *logStore) restored(s *session, _ bool) { s.logMeta() }

// run proposes changes until ctx ends. Those who still wait then get an error.
func (r *logStore) run(ctx context.Context) {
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
			r.retry(g)
		}
	}
}

// fail ends all waits with an error when the node stops.
func (r *logStore) fail() {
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
func (r *logStore) propose() *changeGroup {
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
// proposes a command even if nothing has changed. It returns errEvicted if it has left out sessions.
func (r *logStore) sendGroup(g *changeGroup, mustSync bool) (err error) {
	enc := new(fsm.Encoder)
	for _, s := range g.changed {
		s.visit(func() {
			c := pendingChanges(s)
			s.setChanges(nil)
			if c != nil {
				g.bytes += c.cost
			}
			if enc.Len() >= commandBytes && !c.fitsInto(enc) {
				r.send(g, enc.Take())
			}
			switch {
			case s.phase == phaseEvicted || s.isOutdated():
				err = errEvicted
			case c != nil && s.phase == phaseCommitting:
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

func (r *logStore) send(g *changeGroup, cmd []byte) {
	r.mu.Lock()
	g.left++
	g.sent = true
	r.behind = true
	r.mu.Unlock()
	propose := r.n.replicator.ProposeAsync
	if g.stable {
		propose = r.n.replicator.ProposeStable
	}
	propose(cmd, func(_ any, err error) { r.done(g, err) })
}

// done handles the result of one command, and completes the group after the last one.
func (r *logStore) done(g *changeGroup, err error) {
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

// The limit on the bytes that wait to be replicated; see maxUnreplicatedBytes.

// throttle returns when there is room for more changes, or when ctx ends.
func (r *logStore) throttle(ctx context.Context) { _ = r.reserve(ctx, 0) }

// reserve waits until there is room for more changes, and then reserves it. giveBack returns it.
func (r *logStore) reserve(ctx context.Context, bytes int) error {
	hasRoom := func() bool { return r.bytes.Load() < maxUnreplicatedBytes }
	for {
		if now := r.bytes.Load(); now >= maxUnreplicatedBytes {
			if err := r.room.until(ctx, &r.mu, hasRoom); err != nil {
				return err
			}
		} else if r.bytes.CompareAndSwap(now, now+int64(bytes)) {
			return nil
		}
	}
}

// reserveNow reserves room for another kind of command. giveBack returns it.
func (r *logStore) reserveNow(bytes int) { r.bytes.Add(int64(bytes)) }

func (r *logStore) unreserve(bytes int) {
	r.bytes.Add(-int64(bytes))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.room.wakeAll()
}

// Those who wait for a group of changes get an error if the Replicator does not accept it. But a
// wait may also begin after the failure, for example when a message is still being routed. Such a
// wait must not succeed merely because no changes are left. It lasts until the changes are proposed
// again, or fails if the Replicator is closed.

// noticeClose makes all further waits fail if err says that the Replicator is closed.
func (r *logStore) noticeClose(err error) {
	if !errors.Is(err, ErrClosed) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = err
}

// failed records that a group has failed, and returns the result for those who wait. The caller
// holds r.mu.
func (r *logStore) failed(g *changeGroup) packets.ReasonCode {
	code := packets.ImplementationSpecificError
	if errors.Is(g.err, ErrClosed) {
		code = packets.ServerShuttingDown
	}
	for _, a := range r.waiters { // they wait for all changes so far, too
		a.fail(code)
	}
	// Nobody waits for a repetition that cannot succeed: one session that is too large, or lost,
	// would stop all others.
	g.owed = !errors.Is(g.err, ErrClosed) && !errors.Is(g.err, ErrCommandTooLarge) &&
		!errors.Is(g.err, errEvicted) &&
		slices.ContainsFunc(g.changed, func(s *session) bool { return !s.isOutdated() })
	if g.owed {
		r.dirty = append(r.dirty, g.changed...)
	}
	return code
}

// retry proposes the whole sessions of a failed group once more, after a pause. If the cluster has
// removed this node, its sessions have ended by then. Only run calls it, and so proposes nothing
// before a group that is owed.
func (r *logStore) retry(g *changeGroup) {
	if errors.Is(g.err, ErrClosed) {
		return
	}
	r.n.log.Warn("the cluster did not accept changes of sessions; they are sent again",
		"sessions", len(g.changed), "error", g.err)
	repeat := func() {
		for _, s := range g.changed {
			s.visit(func() {
				if s.needsStoring() && r.n.context.Err() == nil {
					r.replace(s)
				}
			})
		}
	}
	if !g.owed {
		time.AfterFunc(storeRetryInterval, repeat)
		return
	}
	r.n.sleep(storeRetryInterval)
	repeat()
}
