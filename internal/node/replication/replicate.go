package replication

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Store proposes the changes of persistent sessions to the replicated log, so that all
// nodes know these sessions. Changes collect in each session. While one group of changes is being
// proposed, the next one collects, and a message that is acknowledged in that time is not
// replicated at all. changes.go has the changes of a session, and package fsm applies them.
type Store struct {
	engine.NoStoreSteps
	// CommitTime, unless it is nil, gets the duration of each proposal that succeeds.
	CommitTime *metrics.Timer
	// IsListed is that of fsm.Encoder.
	IsListed func(*core.Message) bool

	maxBytes int64 // MaxUnreplicatedBytes, or less with little memory

	member *membership.Member
	// unreadable reports whether this node must restore sessions that it cannot read.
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
	parked    []parkedWait    // waits that begin after the failovers
	failovers int             // number of failovers in progress
	bytes     atomic.Int64    // of messages whose changes are not replicated yet
	room      syncx.Broadcast // bytes has fallen
	answered  syncx.Broadcast // a command of last has its result
	last      *changeGroup    // the group that is being proposed; nil if there is none
	idle      chan struct{}   // closed, and replaced, when a group is complete
	wake      chan struct{}
	urgency   atomic.Int32 // of dirty and waiters
}

// changeGroup is a group of changes that is proposed together.
type changeGroup struct {
	left      int // commands without a result, plus 1 while more are being added
	stable    bool
	strongest ack.Durability // see SessionChanges
	sent      bool           // at least one command was proposed
	err       error
	mustRetry bool // it has failed, and the next group begins with its sessions
	waiters   []*ack.Pending
	changed   []*engine.Session
	bytes     int // to be subtracted from Store.bytes
	size      int // of the messages in it; see add
}

// parkedWait is a pending acknowledgement whose wait starts later, when begin is called.
type parkedWait struct {
	a     *ack.Pending
	begin func()
	// term is that of this node when the wait was parked; see Member.Term.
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

// NewStore returns the store of a node. For metadataOnly and unreadable, see the fields.
func NewStore(n *membership.Member, metadataOnly bool, unreadable func() bool) *Store {
	return &Store{
		maxBytes: int64(memory.Buffer(MaxUnreplicatedBytes)),
		member:   n, metadataOnly: metadataOnly, unreadable: unreadable,
		idle: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// changes returns the changes of a session that are not proposed yet. The caller holds s.mu.
func (st *Store) changes(s *engine.Session) *SessionChanges { return st.changesDue(s, dueNow) }

// changesDue is changes for a change that may wait.
func (st *Store) changesDue(s *engine.Session, due urgency) *SessionChanges {
	c := PendingChanges(s)
	if c == nil {
		c = new(SessionChanges)
		s.SetChanges(c)
		st.mu.Lock()
		st.dirty = append(st.dirty, s)
		st.mu.Unlock()
	}
	st.hurry(due)
	return c
}

// PendingChanges is changes, but returns nil if there are none. The caller holds s.mu.
func PendingChanges(s *engine.Session) *SessionChanges {
	c, _ := s.Changes().(*SessionChanges)
	return c
}

func (st *Store) signal() {
	syncx.Notify(st.wake)
}

// Await makes a wait until all changes so far are in the replicated log, and, with
// DurabilityFsync, on the disks of a majority.
func (st *Store) Await(a *ack.Pending, d ack.Durability) {
	if d == ack.DurabilityMemory {
		return
	}
	stable := d == ack.DurabilityFsync
	st.mu.Lock()
	nothing := !st.parks() && len(st.dirty) == 0 && st.last == nil && !(stable && st.behind)
	closed := st.closed != nil
	st.mu.Unlock()
	switch {
	case closed: // Run may have ended
		a.Add()
		a.Finish(packets.ServerShuttingDown)
	case !nothing:
		a.Add()
		st.Enqueue(a, d)
	}
}

// AwaitDespiteFailure is Await, because replication never gives up on changes: they are replicated,
// or another node has the session.
func (st *Store) AwaitDespiteFailure(a *ack.Pending, d ack.Durability) { st.Await(a, d) }

// Enqueue calls a.Finish, on another goroutine, when the changes so far are replicated.
func (st *Store) Enqueue(a *ack.Pending, d ack.Durability) {
	stable := d == ack.DurabilityFsync
	st.mu.Lock()
	switch {
	case st.parks():
		st.parkWait(a, func() { st.Enqueue(a, d) })
	case len(st.dirty) == 0 && st.last != nil && (st.last.stable || !stable):
		st.last.waiters = append(st.last.waiters, a)
	default:
		st.waiters = append(st.waiters, a)
		st.stable = st.stable || stable
		st.hurry(dueAfter(a.Linger()))
	}
	st.mu.Unlock()
}

// Park postpones new waits until Unpark. It is called while sessions are being restored, because
// messages that are held for them are not among the changes yet.
func (st *Store) Park() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.failovers++
}

// Later postpones a wait if new waits are parked, and reports whether it has. It then adds one to
// the count of a, and later calls begin, which finishes that count when the wait is over.
func (st *Store) Later(a *ack.Pending, begin func()) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	if !st.parks() {
		return false
	}
	a.Add()
	st.parkWait(a, begin)
	return true
}

// parkWait postpones a wait until Release. The caller holds st.mu.
func (st *Store) parkWait(a *ack.Pending, begin func()) {
	st.parked = append(st.parked, parkedWait{a, begin, st.member.Term()})
}

// parks reports whether new waits are postponed until Unpark. They are not if the sessions cannot
// be read, because then messages for them are refused. The caller holds st.mu.
func (st *Store) parks() bool {
	return st.failovers > 0 && !st.unreadable()
}

// Unpark undoes one call of Park.
func (st *Store) Unpark() {
	st.mu.Lock()
	st.failovers--
	st.mu.Unlock()
	st.Release()
}

// Release lets parked waits continue if parks is false.
func (st *Store) Release() {
	st.mu.Lock()
	var waiters []parkedWait
	if !st.parks() {
		waiters = st.parked
		st.parked = nil
	}
	st.mu.Unlock()
	for _, w := range waiters {
		w.a.Add()
		w.begin()
		code := packets.Success
		if w.term != st.member.Term() { // the changes may have been dropped
			code = packets.ServerUnavailable
		}
		w.a.Finish(code)
	}
}

// KVWriter returns nil, since this store writes to no Storage.
func (st *Store) KVWriter() *kv.Writer { return nil }

// AwaitTaker implements engine.Store.
func (st *Store) AwaitTaker(to *engine.Routed) { st.Await(to.Pending(), to.Durability()) }

// Drop deletes the changes of a session that another node has now. The caller holds s.mu.
func (st *Store) Drop(s *engine.Session) {
	if c := PendingChanges(s); c != nil {
		st.bytes.Add(-int64(c.cost))
		s.SetChanges(nil)
	}
}

// Restored stores the time of disconnection of a restored session, unless that is known.
func (st *Store) Restored(s *engine.Session, _ bool) {
	if !st.member.State().IsAway(s.ClientID()) {
		s.LogMeta()
	}
}

// Run proposes changes until ctx ends. Those who still wait then get an error.
func (st *Store) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last time.Time
	for {
		select {
		case <-st.wake:
		case <-ctx.Done():
			st.fail()
			return
		}
		st.awaitDue(ctx.Done(), timer, last)
		g := st.propose()
		if g != nil {
			last = time.Now()
		}
		// The next group collects while this one is in flight.
		st.mu.Lock()
		idle, busy := st.idle, st.last != nil
		st.mu.Unlock()
		if busy {
			select {
			case <-idle:
			case <-ctx.Done():
			}
		}
		if g != nil && ctx.Err() == nil && g.err != nil {
			st.retry(g)
		}
	}
}

// fail ends all waits with an error when the node stops.
func (st *Store) fail() {
	st.mu.Lock()
	waiters := slices.Clone(st.waiters)
	for _, w := range st.parked {
		waiters = append(waiters, w.a)
	}
	st.waiters, st.parked = nil, nil
	st.mu.Unlock()
	for _, a := range waiters {
		a.Finish(packets.ServerShuttingDown)
	}
}

// propose proposes the changes that have collected, and returns their group, or nil.
func (st *Store) propose() *changeGroup {
	st.mu.Lock()
	st.urgency.Store(int32(nothingDue))
	if len(st.dirty) == 0 && len(st.waiters) == 0 {
		st.mu.Unlock()
		return nil
	}
	g := &changeGroup{
		left: 1, stable: st.stable, err: st.closed, waiters: st.waiters, changed: st.dirty,
	}
	st.dirty = nil
	st.waiters = nil
	st.stable = false
	st.last = g
	mustSync := g.stable && st.behind
	st.mu.Unlock()
	var err error
	for rest := g.changed; ; {
		some := rest[:min(len(rest), sessionsAtOnce)]
		rest = rest[len(some):]
		st.member.WithinTerm(func() { err = cmp.Or(st.sendChanges(g, some, mustSync), err) })
		if len(rest) == 0 {
			break
		}
		// If the node stops, the rest is refused at once.
		_ = st.answered.Until(st.member.Context(), &st.mu, func() bool { return g.left == 1 })
	}
	st.done(g, err)
	return g
}

// sessionsAtOnce is the number of sessions whose changes are proposed before their result is
// awaited. A message for a whole fleet changes very many, and a CONNECT or a SUBSCRIBE must not
// stand behind all of them in the log.
const sessionsAtOnce = 8192

// sendChanges encodes the changes of some sessions of a group and gives them to the Replicator. If
// mustSync is set, it proposes a command even if nothing has changed. It returns ErrEvicted if it
// has left out sessions.
func (st *Store) sendChanges(g *changeGroup, some []*engine.Session, mustSync bool) (err error) {
	enc := &fsm.Encoder{IsListed: st.IsListed}
	for _, s := range some {
		s.Visit(func() {
			c := PendingChanges(s)
			s.SetChanges(nil)
			if c != nil {
				g.bytes += c.cost
				g.strongest = max(g.strongest, c.strongest)
			}
			if enc.Len() >= CommandBytes && !c.fitsInto(enc) {
				st.send(g, enc.Take())
			}
			switch {
			case s.Phase() == engine.PhaseEvicted || s.Place().IsOutdated():
				err = membership.ErrEvicted
			case c != nil && s.Phase() == engine.PhaseCommitting:
				own := fsm.EncoderAfterMove()
				st.add(own, g, s, c)
				st.send(g, own.Take())
			case c != nil && s.Phase() != engine.PhaseMoved: // otherwise the new owner has them
				st.add(enc, g, s, c)
			}
		})
	}
	cmd := enc.Take()
	if cmd == nil && mustSync {
		cmd = fsm.NoChangesCommand() // makes a majority write the earlier entries to disk
	}
	if cmd != nil {
		st.send(g, cmd)
	}
	return err
}

// send proposes a command of a group. Its durability is that of the group's messages, or of the
// node if there are none. It is fsync if somebody waits for the disks.
func (st *Store) send(g *changeGroup, cmd []byte) {
	d := g.strongest
	st.mu.Lock()
	if g.stable || d == ack.DurabilityDefault && st.member.IsSyncing() {
		d = ack.DurabilityFsync
	}
	g.stable = d == ack.DurabilityFsync
	g.left++
	g.sent = true
	st.behind = true
	st.mu.Unlock()
	began := time.Now()
	st.member.ProposeWith(d, cmd, func(_ any, err error) {
		if err == nil {
			st.CommitTime.Observe(time.Since(began))
		}
		st.done(g, err)
	})
}

// done handles the result of one command, and completes the group after the last one.
func (st *Store) done(g *changeGroup, err error) {
	if errors.Is(err, errs.ErrResultUnknown) {
		err = nil // it was applied
	}
	st.NoticeClose(err)
	st.mu.Lock()
	if err != nil {
		g.err = errors.Join(g.err, err)
	}
	g.left--
	if g.left > 0 {
		st.answered.WakeAll()
		st.mu.Unlock()
		return
	}
	waiters := g.waiters
	g.waiters = nil
	if st.last == g {
		st.last = nil
	}
	code := packets.Success
	if g.err != nil {
		code = st.failed(g)
	}
	if g.sent && g.stable && g.err == nil {
		st.behind = false
	}
	st.bytes.Add(-int64(g.bytes))
	st.room.WakeAll()
	close(st.idle)
	st.idle = make(chan struct{})
	again := len(st.dirty) > 0 || len(st.waiters) > 0
	st.mu.Unlock()
	for _, a := range waiters {
		a.Finish(code)
	}
	if again {
		st.signal()
	}
}

// Throttle returns when there is space for more changes (see MaxUnreplicatedBytes), or when ctx
// ends.
func (st *Store) Throttle(ctx context.Context) { _ = st.Reserve(ctx, 0) }

// Reserve waits until there is space for more changes, and then reserves it. Unreserve returns it.
func (st *Store) Reserve(ctx context.Context, bytes int) error {
	hasRoom := func() bool { return st.bytes.Load() < st.maxBytes }
	for {
		if now := st.bytes.Load(); now >= st.maxBytes {
			if err := st.room.Until(ctx, &st.mu, hasRoom); err != nil {
				return err
			}
		} else if st.bytes.CompareAndSwap(now, now+int64(bytes)) {
			return nil
		}
	}
}

// ReserveNow reserves space for another kind of command. Unreserve returns it.
func (st *Store) ReserveNow(bytes int) { st.bytes.Add(int64(bytes)) }

// Unreserve returns space that was reserved.
func (st *Store) Unreserve(bytes int) {
	st.bytes.Add(-int64(bytes))
	st.mu.Lock()
	defer st.mu.Unlock()
	st.room.WakeAll()
}

// Those who wait for a group of changes get an error if the Replicator does not accept it. But a
// wait may also start after the failure, for example when a message is still being routed. Such a
// wait must not succeed merely because no changes are left. It lasts until the changes are proposed
// again, or fails if the Replicator is closed.

// NoticeClose makes all further waits fail if err says that the Replicator is closed.
func (st *Store) NoticeClose(err error) {
	if !errors.Is(err, errs.ErrClosed) {
		return
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	st.closed = err
}

// failed records that a group has failed, and returns the result for those who wait. The caller
// holds st.mu.
func (st *Store) failed(g *changeGroup) packets.ReasonCode {
	code := packets.ImplementationSpecificError
	if errors.Is(g.err, errs.ErrClosed) {
		code = packets.ServerShuttingDown
	}
	for _, a := range st.waiters { // they wait for all changes so far, too
		a.Fail(code)
	}
	// Nobody waits for a retry that cannot succeed: one session that is too large, or no longer
	// owned, would stop all others.
	g.mustRetry = !errors.Is(g.err, errs.ErrClosed) && !errors.Is(g.err, errs.ErrCommandTooLarge) &&
		!errors.Is(g.err, membership.ErrEvicted) &&
		slices.ContainsFunc(g.changed,
			func(s *engine.Session) bool { return !s.Place().IsOutdated() })
	if g.mustRetry {
		st.dirty = append(st.dirty, g.changed...)
	}
	return code
}

// retry proposes the whole sessions of a failed group once more, after a pause. If the cluster has
// evicted this node, its sessions have ended by then. Only Run calls it, and so proposes nothing
// before a group that must be retried.
func (st *Store) retry(g *changeGroup) {
	if errors.Is(g.err, errs.ErrClosed) {
		return
	}
	st.member.Log().Warn("the cluster did not accept changes of sessions; they are sent again",
		"sessions", len(g.changed), "error", g.err)
	repeat := func() {
		for _, s := range g.changed {
			s.VisitLive(func(s *engine.Session) {
				if s.NeedsStoring() && st.member.Context().Err() == nil {
					st.Replace(s)
				}
			})
		}
	}
	if !g.mustRetry {
		time.AfterFunc(engine.StoreRetryInterval, repeat)
		return
	}
	st.member.Sleep(engine.StoreRetryInterval)
	repeat()
}
