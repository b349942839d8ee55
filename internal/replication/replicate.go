package replication

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Store proposes the changes of persistent sessions to the replicated log, so that all
// nodes know these sessions. Changes gather in each session. While one group of changes is being
// proposed, the next one gathers, and a message that is acknowledged in that time is not
// replicated at all. changes.go has the changes of a session, and package fsm applies them.
type Store struct {
	engine.NoStoreSteps
	n *membership.Member
	// unreadable reports whether this node has inherited sessions that it cannot read.
	unreadable func() bool
	// metadataOnly is set if the nodes share a store. The replicated log then records only that a
	// session exists, and the store has its messages.
	metadataOnly bool

	mu      sync.Mutex
	dirty   []*engine.Session // sessions with changes, in the order of the first change
	waiters []*ack.Pending
	stable  bool // at least one of waiters waits for disks
	// behind is set if the disks of a majority may not have everything that was proposed.
	behind    bool
	closed    error           // the error of a Replicator that was closed
	parked    []parkedWait    // waits that begin after the adoptions
	failovers int             // number of adoptions in progress
	bytes     atomic.Int64    // of messages whose changes are not replicated yet
	room      syncx.Broadcast // bytes has fallen
	last      *changeGroup    // the group that is being proposed; nil if there is none
	idle      chan struct{}   // closed, and replaced, when a group is complete
	wake      chan struct{}
}

// changeGroup is a group of changes that is proposed together.
type changeGroup struct {
	left    int // commands without a result, plus 1 while more are being added
	stable  bool
	sent    bool // at least one command was proposed
	err     error
	owed    bool // it has failed, and the next group begins with its sessions
	waiters []*ack.Pending
	changed []*engine.Session
	bytes   int // to be given back
	size    int // of the messages in it; see add
}

// parkedWait is an acceptance that will wait later, when begin is called.
type parkedWait struct {
	a     *ack.Pending
	begin func()
	// term is that of this node when the wait was parked; see givenup.go.
	term uint64
}

const (
	// MaxUnreplicatedBytes is how many bytes may wait to be replicated before connections are no
	// longer read. A Replicator accepts twice as much, since each connection may still have a
	// batch of packets in hand.
	MaxUnreplicatedBytes = 32 << 20
	// CommandBytes is the approximate size of a command with changes.
	CommandBytes = 1 << 20
)

// NewStore returns the store of a node. For narrow and unreadable, see the fields.
func NewStore(n *membership.Member, narrow bool, unreadable func() bool) *Store {
	return &Store{
		n: n, metadataOnly: narrow, unreadable: unreadable,
		idle: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// changes returns the changes of a session that are not proposed yet. The caller holds s.mu.
func (r *Store) changes(s *engine.Session) *sessionChanges {
	c := PendingChanges(s)
	if c == nil {
		c = new(sessionChanges)
		s.SetChanges(c)
		r.mu.Lock()
		r.dirty = append(r.dirty, s)
		r.mu.Unlock()
		r.signal()
	}
	return c
}

// PendingChanges is changes, but returns nil if there are none. The caller holds s.mu.
func PendingChanges(s *engine.Session) *sessionChanges {
	c, _ := s.Changes().(*sessionChanges)
	return c
}

func (r *Store) signal() {
	syncx.Notify(r.wake)
}

// Await makes a wait until all changes so far are in the replicated log, and, with
// DurabilityFsync, on the disks of a majority.
func (r *Store) Await(a *ack.Pending, d ack.Durability) {
	if d == ack.DurabilityMemory {
		return
	}
	stable := d == ack.DurabilityFsync
	r.mu.Lock()
	nothing := !r.parks() && len(r.dirty) == 0 && r.last == nil && !(stable && r.behind)
	closed := r.closed != nil
	r.mu.Unlock()
	switch {
	case closed: // run may have ended
		a.Add()
		a.Finish(packets.ServerShuttingDown)
	case !nothing:
		a.Add()
		r.Enqueue(a, d)
	}
}

// AwaitDespiteFailure is await, because replication never gives up on changes: they are replicated, or
// another node has the session.
func (r *Store) AwaitDespiteFailure(a *ack.Pending, d ack.Durability) { r.Await(a, d) }

// Enqueue calls a.finish, on another goroutine, when the changes so far are replicated.
func (r *Store) Enqueue(a *ack.Pending, d ack.Durability) {
	stable := d == ack.DurabilityFsync
	r.mu.Lock()
	switch {
	case r.parks():
		r.parkWait(a, func() { r.Enqueue(a, d) })
	case len(r.dirty) == 0 && r.last != nil && (r.last.stable || !stable):
		r.last.waiters = append(r.last.waiters, a)
	default:
		r.waiters = append(r.waiters, a)
		r.stable = r.stable || stable
	}
	r.mu.Unlock()
	r.signal()
}

// Park makes new waits last until unpark. It is called while sessions are being adopted, because
// messages that are held for them are not among the changes yet.
func (r *Store) Park() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failovers++
}

// Later adds one to the count of a and returns true if new waits last until unpark. Then it calls
// begin, which gives the count back when the wait is over.
func (r *Store) Later(a *ack.Pending, begin func()) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.parks() {
		return false
	}
	a.Add()
	r.parkWait(a, begin)
	return true
}

// parkWait makes a wait last until release. The caller holds r.mu.
func (r *Store) parkWait(a *ack.Pending, begin func()) {
	r.parked = append(r.parked, parkedWait{a, begin, r.n.Term()})
}

// parks reports whether new waits last until unpark. They do not if the sessions cannot be read,
// because then messages for them are refused. The caller holds r.mu.
func (r *Store) parks() bool {
	return r.failovers > 0 && !r.unreadable()
}

func (r *Store) Unpark() {
	r.mu.Lock()
	r.failovers--
	r.mu.Unlock()
	r.Release()
}

// Release lets parked waits continue if parks is false.
func (r *Store) Release() {
	r.mu.Lock()
	var waiters []parkedWait
	if !r.parks() {
		waiters, r.parked = r.parked, nil
	}
	r.mu.Unlock()
	for _, w := range waiters {
		w.a.Add()
		w.begin()
		code := packets.Success
		if w.term != r.n.Term() { // the changes may have been dropped
			code = packets.ServerUnavailable
		}
		w.a.Finish(code)
	}
}

func (r *Store) KVWriter() *kv.Writer { return nil }

func (r *Store) AwaitTaker(to *engine.Routed) { r.Await(to.Pending(), to.Durability()) }

// Drop deletes the changes of a session that another node has now. The caller holds s.mu.
func (r *Store) Drop(s *engine.Session) {
	if c := PendingChanges(s); c != nil {
		r.bytes.Add(-int64(c.cost))
		s.SetChanges(nil)
	}
}

// Restored stores the time of disconnection of an adopted session.
func (r *Store) Restored(s *engine.Session, _ bool) { s.LogMeta() }

// Run proposes changes until ctx ends. Those who still wait then get an error.
func (r *Store) Run(ctx context.Context) {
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
func (r *Store) fail() {
	r.mu.Lock()
	waiters := slices.Clone(r.waiters)
	for _, w := range r.parked {
		waiters = append(waiters, w.a)
	}
	r.waiters, r.parked = nil, nil
	r.mu.Unlock()
	for _, a := range waiters {
		a.Finish(packets.ServerShuttingDown)
	}
}

// propose proposes the changes that have gathered, and returns their group, or nil.
func (r *Store) propose() *changeGroup {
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
	r.n.WithinTerm(func() { err = r.sendGroup(g, mustSync) })
	r.done(g, err)
	return g
}

// sendGroup encodes the changes of a group and gives them to the Replicator. If mustSync is set, it
// proposes a command even if nothing has changed. It returns ErrEvicted if it has left out sessions.
func (r *Store) sendGroup(g *changeGroup, mustSync bool) (err error) {
	enc := new(fsm.Encoder)
	for _, s := range g.changed {
		s.Visit(func() {
			c := PendingChanges(s)
			s.SetChanges(nil)
			if c != nil {
				g.bytes += c.cost
			}
			if enc.Len() >= CommandBytes && !c.fitsInto(enc) {
				r.send(g, enc.Take())
			}
			switch {
			case s.Phase() == engine.PhaseEvicted || s.IsOutdated():
				err = membership.ErrEvicted
			case c != nil && s.Phase() == engine.PhaseCommitting:
				own := fsm.EncoderAfterMove()
				r.add(own, g, s, c)
				r.send(g, own.Take())
			case c != nil && s.Phase() != engine.PhaseMoved: // otherwise the new home has the changes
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

func (r *Store) send(g *changeGroup, cmd []byte) {
	r.mu.Lock()
	g.left++
	g.sent = true
	r.behind = true
	r.mu.Unlock()
	propose := r.n.Replicator().ProposeAsync
	if g.stable {
		propose = r.n.Replicator().ProposeStable
	}
	propose(cmd, func(_ any, err error) { r.done(g, err) })
}

// done handles the result of one command, and completes the group after the last one.
func (r *Store) done(g *changeGroup, err error) {
	if errors.Is(err, errs.ErrResultUnknown) {
		err = nil // it was applied
	}
	r.NoticeClose(err)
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
	r.room.WakeAll()
	close(r.idle)
	r.idle = make(chan struct{})
	again := len(r.dirty) > 0 || len(r.waiters) > 0
	r.mu.Unlock()
	for _, a := range waiters {
		a.Finish(code)
	}
	if again {
		r.signal()
	}
}

// The limit on the bytes that wait to be replicated; see MaxUnreplicatedBytes.

// Throttle returns when there is room for more changes, or when ctx ends.
func (r *Store) Throttle(ctx context.Context) { _ = r.Reserve(ctx, 0) }

// Reserve waits until there is room for more changes, and then reserves it. giveBack returns it.
func (r *Store) Reserve(ctx context.Context, bytes int) error {
	hasRoom := func() bool { return r.bytes.Load() < MaxUnreplicatedBytes }
	for {
		if now := r.bytes.Load(); now >= MaxUnreplicatedBytes {
			if err := r.room.Until(ctx, &r.mu, hasRoom); err != nil {
				return err
			}
		} else if r.bytes.CompareAndSwap(now, now+int64(bytes)) {
			return nil
		}
	}
}

// ReserveNow reserves room for another kind of command. giveBack returns it.
func (r *Store) ReserveNow(bytes int) { r.bytes.Add(int64(bytes)) }

func (r *Store) Unreserve(bytes int) {
	r.bytes.Add(-int64(bytes))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.room.WakeAll()
}

// Those who wait for a group of changes get an error if the Replicator does not accept it. But a
// wait may also begin after the failure, for example when a message is still being routed. Such a
// wait must not succeed merely because no changes are left. It lasts until the changes are proposed
// again, or fails if the Replicator is closed.

// NoticeClose makes all further waits fail if err says that the Replicator is closed.
func (r *Store) NoticeClose(err error) {
	if !errors.Is(err, errs.ErrClosed) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = err
}

// failed records that a group has failed, and returns the result for those who wait. The caller
// holds r.mu.
func (r *Store) failed(g *changeGroup) packets.ReasonCode {
	code := packets.ImplementationSpecificError
	if errors.Is(g.err, errs.ErrClosed) {
		code = packets.ServerShuttingDown
	}
	for _, a := range r.waiters { // they wait for all changes so far, too
		a.Fail(code)
	}
	// Nobody waits for a repetition that cannot succeed: one session that is too large, or lost,
	// would stop all others.
	g.owed = !errors.Is(g.err, errs.ErrClosed) && !errors.Is(g.err, errs.ErrCommandTooLarge) &&
		!errors.Is(g.err, membership.ErrEvicted) &&
		slices.ContainsFunc(g.changed, func(s *engine.Session) bool { return !s.IsOutdated() })
	if g.owed {
		r.dirty = append(r.dirty, g.changed...)
	}
	return code
}

// retry proposes the whole sessions of a failed group once more, after a pause. If the cluster has
// removed this node, its sessions have ended by then. Only run calls it, and so proposes nothing
// before a group that is owed.
func (r *Store) retry(g *changeGroup) {
	if errors.Is(g.err, errs.ErrClosed) {
		return
	}
	r.n.Log().Warn("the cluster did not accept changes of sessions; they are sent again",
		"sessions", len(g.changed), "error", g.err)
	repeat := func() {
		for _, s := range g.changed {
			s.Visit(func() {
				if s.NeedsStoring() && r.n.Context().Err() == nil {
					r.Replace(s)
				}
			})
		}
	}
	if !g.owed {
		time.AfterFunc(engine.StoreRetryInterval, repeat)
		return
	}
	r.n.Sleep(engine.StoreRetryInterval)
	repeat()
}
