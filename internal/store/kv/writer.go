package kv

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Writer collects the changes of all sessions and commits them in groups. While one group is being
// written, the next one collects, so the cost per message falls as the load rises. A broker without
// a cluster uses it directly. FencedWriter is built on it.
//
// While the store fails (health.go), changes collect, and are tried again until they are committed.
// Two things limit how much collects: changes that later ones replace are removed (see compacted),
// and messages that would have to be stored are refused (see Refuses).
type Writer struct {
	// CommitTime, unless it is nil, gets the duration of each commit that succeeds.
	CommitTime *metrics.Timer

	// put commits units. It returns a function that is called before their waiters are told, or
	// nil to call afterCommit.
	put func(ctx context.Context, units []unit) (then func(wait *ack.Pending), err error)
	// afterCommit makes wait also wait for everything that was committed before. It may be nil.
	afterCommit func(wait *ack.Pending)
	// relocate gives changes to other lanes, and reports whether it has. It is nil unless this is a
	// lane; see lanes.go. relocateDue asks for a call before the next commit.
	relocate    func(life context.Context) bool
	relocateDue atomic.Bool
	// completed is the number up to which the waits for changes are over.
	completed atomic.Uint64

	timeout    time.Duration // for one commit
	maxPending int           // MaxPendingBytes, or less with little memory
	maxChunk   int           // the limit for chunk
	delay      time.Duration // of changes that nobody waits for; see lazy.go
	log        *slog.Logger
	health     health

	teller           FullTeller // nil if the store is none
	atLimit, noSpace atomic.Bool
	storeRoom        atomic.Int64 // the last answer of a RoomTeller
	overLimit        atomic.Int64 // bytes that were committed since the store is full
	limitCheckedAt   time.Time    // only Run uses it
	fullWarning      syncx.Seldom
	memory           MemoryTeller // nil if the store is none
	hasAsked         atomic.Bool  // checkLimit has run

	mu         sync.Mutex
	units      []unit
	chunk      int       // the approximate number of bytes of the next commit
	overruns   int       // how often maxTimeoutFactor has doubled
	committing int       // number of units that are being committed
	began      time.Time // when that commit began
	bytes      int       // of units
	groups     atomicGroups
	reserved   int // bytes that are reserved; see Reserve
	compact    int // the value of bytes after the last compaction
	last       uint64
	waiters    []waiter
	survivors  int    // so many of the first waiters are known to survive a failure
	urgentUpTo uint64 // the upTo of the last waiter that may not linger
	// linger is the shortest one of the waiters since the last commit started; see ack.LingerAfter.
	linger time.Duration
	// completing is set from the commit of units until then or afterCommit has added what their
	// waiters must also wait for.
	completing bool
	// mustWait reports whether waiters must wait although there are no units. It is called with
	// mu held.
	mustWait func() bool
	room     syncx.Broadcast // bytes has fallen
	wake     chan struct{}
}

// unit is a number of changes that are committed together.
type unit struct {
	number uint64 // of its first change
	// space is the Space of all ops, which is written with fence. It is "" without a fence, and
	// then ops may be for several Spaces.
	space       string
	fence       Fence
	ops         []Op
	dedupRecord []byte // to propose after the commit, or nil
	bytes       int
	since       time.Time // of its first change, if the Writer has a delay
	joined      bool      // no commit ends before this unit; see atomicGroups
}

// waiter waits for all units up to a number.
type waiter struct {
	upTo uint64
	a    *ack.Pending
	// survivesFailure: it keeps waiting while the store fails.
	survivesFailure bool
	spaces          []string // see Wait
}

const (
	// MaxPendingBytes is the number of bytes above which a Writer has no space.
	MaxPendingBytes = 64 << 20
	// maxReservedBytes is how many bytes the program may reserve while messages that must be stored
	// are refused.
	maxReservedBytes = 16 << 20
	// maxCommitBytes is the approximate number of bytes of one commit. After one that has taken
	// longer than its limit, the next ones are smaller, down to minCommitBytes, since the link may
	// be slow.
	maxCommitBytes = 8 << 20
	minCommitBytes = 64 << 10
	// maxSharedCommitBytes replaces maxCommitBytes for a store that other nodes wait for.
	maxSharedCommitBytes = 2 << 20
	// localCommitTimeout is how long one commit may take in a broker without a cluster.
	localCommitTimeout = 30 * time.Second
	// hangTimeout is how long a commit may take to return after its context has ended.
	hangTimeout = time.Second
)

// NewWriter returns the Writer of a broker without a cluster.
func NewWriter(s Storage, log *slog.Logger) *Writer {
	w := new(Writer)
	w.init(log, localCommitTimeout, 0, maxCommitBytes)
	w.teller, _ = s.(FullTeller)
	w.memory, _ = s.(MemoryTeller)
	w.CommitThrough(func(ctx context.Context, ops []Op) error { return s.Commit(ctx, ops) })
	return w
}

// CommitThrough makes a Writer of NewWriter call commit in place of the Commit of its Storage. It
// must be called before Run.
func (w *Writer) CommitThrough(commit func(ctx context.Context, ops []Op) error) {
	w.put = func(ctx context.Context, units []unit) (func(*ack.Pending), error) {
		ops := units[0].ops
		for i := range units[1:] {
			ops = append(ops[:len(ops):len(ops)], units[i+1].ops...)
		}
		err := commit(ctx, ops)
		if err == nil { // nobody reads the units any more
			releaseOps(units[0].ops)
		}
		return nil, err
	}
}

// spares has the memory of units that are committed. Under load a unit has thousands of Ops, and
// would be copied many times while it grows.
var spares sync.Pool

func spareOps() []Op {
	if ops, ok := spares.Get().(*[]Op); ok {
		return *ops
	}
	return nil
}

func releaseOps(ops []Op) {
	clear(ops)
	spares.Put(new(ops[:0]))
}

func (w *Writer) init(log *slog.Logger, limit, failureTimeout time.Duration, maxChunk int) {
	w.chunk, w.maxChunk = maxChunk, maxChunk
	w.maxPending = memory.Buffer(MaxPendingBytes)
	w.storeRoom.Store(math.MaxInt64)
	w.log = log
	w.timeout = limit
	w.wake = make(chan struct{}, 1)
	w.mustWait = func() bool {
		return false
	}
	w.health.log, w.health.timeout = log, failureTimeout
}

// Write adds changes, in order. It never blocks. The caller must not change the slices in ops
// afterwards.
func (w *Writer) Write(ops ...Op) {
	size := sizeOf(ops)
	w.mu.Lock()
	first := len(w.units) == w.committing
	if n := len(w.units); n > w.committing && w.units[n-1].space == "" &&
		(w.units[n-1].bytes < maxCommitBytes || w.groups.open > 0) {
		u := &w.units[n-1]
		w.last++ // u.number stays that of its first change: see committed
		u.ops = append(u.ops, ops...)
		u.bytes += size
		w.grow(size)
	} else {
		w.add(unit{ops: append(spareOps(), ops...), bytes: size})
	}
	wake := w.mustWake(first)
	w.mu.Unlock()
	if wake {
		w.signal()
	}
}

// add adds a unit. The caller holds mu.
func (w *Writer) add(u unit) {
	w.last++
	u.number = w.last
	if w.delay > 0 {
		u.since = time.Now()
	}
	w.units = append(w.units, u)
	w.grow(u.bytes)
}

// addUnit is add with the lock, and starts a commit. It returns the number of the unit.
func (w *Writer) addUnit(u unit) uint64 {
	defer w.signal()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.add(u)
	return w.last
}

// grow counts added bytes. The caller holds mu.
func (w *Writer) grow(size int) {
	w.bytes += size
	if w.bytes >= w.maxPending {
		w.health.refuse()
	}
}

// sizeOf returns the approximate memory that ops need, in bytes.
func sizeOf(ops []Op) (size int) {
	for i := range ops {
		op := &ops[i]
		size += opCost + len(op.Space) + len(op.Key) + len(op.Value) + len(op.Body)
	}
	return size
}

// opCost is the memory that an Op needs in addition to its bytes.
const opCost = 64

// Full reports whether the store fails and there is no more space for changes.
func (w *Writer) Full() bool {
	if !w.health.fails() {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.bytes >= w.maxPending
}

// Lags reports whether a commit has been running for d, or more is pending than one commit takes.
func (w *Writer) Lags(d time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.committing > 0 && time.Since(w.began) >= d || w.bytes > maxCommitBytes
}

// Await makes a wait until everything written so far is durable.
func (w *Writer) Await(a *ack.Pending) { w.await(a, Wait{}) }

// AwaitDespiteFailure is Await for a waiter that keeps waiting while the store fails.
func (w *Writer) AwaitDespiteFailure(a *ack.Pending) { w.await(a, Wait{DespiteFailure: true}) }

func (w *Writer) await(a *ack.Pending, wait Wait) {
	if w.isBusy() {
		a.Add()
		w.addWaiter(a, wait)
	}
}

// isBusy reports whether there is anything to wait for.
func (w *Writer) isBusy() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.units) > 0 || w.completing || w.mustWait()
}

// Flush returns when everything written so far is durable.
func (w *Writer) Flush(ctx context.Context) error { return ack.Await(ctx, w.Await) }

// Enqueue calls a.Finish, on another goroutine, when everything written so far is durable.
func (w *Writer) Enqueue(a *ack.Pending) { w.addWaiter(a, Wait{}) }

// EnqueueDespiteFailure is Enqueue for a waiter that keeps waiting while the store fails, until the
// broker stops.
func (w *Writer) EnqueueDespiteFailure(a *ack.Pending) {
	w.addWaiter(a, Wait{DespiteFailure: true})
}

// addWaiter finishes one count of a when everything written so far is durable.
func (w *Writer) addWaiter(a *ack.Pending, wait Wait) {
	w.mu.Lock()
	w.waiters = append(w.waiters, waiter{w.last, a, wait.DespiteFailure, wait.Spaces})
	sooner := len(w.waiters) == 1
	switch linger := a.Linger(); {
	case linger == 0:
		w.urgentUpTo = w.last
	case linger < w.linger:
		w.linger = linger
		sooner = true
	}
	wake := w.mustWake(sooner) || len(w.units) == w.committing || w.health.fails()
	w.mu.Unlock()
	if wake {
		w.signal()
	}
}

// Refuses reports whether messages that must be stored are refused at present.
func (w *Writer) Refuses() bool { return w.health.refuses() }

// Fails reports whether the last commit has failed.
func (w *Writer) Fails() bool { return w.health.fails() }

// Failure returns the error of the last commit, or nil.
func (w *Writer) Failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.health.err
}

// Advice returns what an operator should do while the store fails, or "" if it has not said.
func (w *Writer) Advice() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.health.advice
}

// CountRefused counts a message that was refused because the store fails, for the log.
func (w *Writer) CountRefused() { w.health.refused.Add(1) }

// Throttle returns when the Writer has space, or when ctx ends. While messages that must be stored
// are refused, it does not wait.
func (w *Writer) Throttle(ctx context.Context) { _ = w.Reserve(ctx, 0) }

// Reserve reserves space in the Writer until Release.
func (w *Writer) Reserve(ctx context.Context, bytes int) error {
	return w.until(ctx, func() bool {
		ok := w.bytes+w.reserved < w.maxPending || (w.Refuses() && w.reserved < maxReservedBytes)
		if ok {
			w.reserved += bytes
		}
		return ok
	})
}

// AwaitRoom returns when the Writer has space, even while the store fails.
func (w *Writer) AwaitRoom(ctx context.Context) error {
	return w.until(ctx, func() bool { return w.bytes < w.maxPending })
}

// until returns when enough returns true. It calls enough, with mu held, whenever there may be more
// space.
func (w *Writer) until(ctx context.Context, enough func() bool) error {
	return w.room.Until(ctx, &w.mu, enough)
}

// Release returns the space that Reserve has reserved, because the change has been written or is
// not needed.
func (w *Writer) Release(bytes int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reserved -= bytes
	w.notifyRoom()
}

func (w *Writer) signal() {
	syncx.Notify(w.wake)
}

// takeWaiters removes and returns the waiters. It includes those that survive a failure only if all
// is set.
func (w *Writer) takeWaiters(all bool) (taken []waiter) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if all {
		w.survivors = 0
	}
	// Each new waiter causes a call while the store fails, so the known survivors are skipped.
	for _, wt := range w.waiters[w.survivors:] {
		if wt.survivesFailure && !all {
			w.waiters[w.survivors] = wt
			w.survivors++
		} else {
			taken = append(taken, wt)
		}
	}
	w.waiters = slices.Delete(w.waiters, w.survivors, len(w.waiters))
	return taken
}

func finishAll(waiters []waiter, code packets.ReasonCode) {
	for _, wt := range waiters {
		wt.a.Finish(code)
	}
}

// When a client publishes a QoS 2 message, the Writer gets the queue entries of the subscribers,
// and then the packet identifier. If the broker crashed after it had stored only the entries, the
// client would send the message again after the restart, and the subscribers would get it twice. So
// the Writer of a broker without a cluster starts no commit in between, and puts all of them into
// one unit, however large it becomes. A FencedWriter has a unit for each change, so it joins the
// units of such a group.

// atomicGroups counts the QoS 2 messages whose changes are being written. It is guarded by
// Writer.mu.
type atomicGroups struct {
	open int
	// cut is closed when the next commit has started. Until then, no exchange starts. It is nil
	// while no commit waits.
	cut  chan struct{}
	none chan struct{} // closed when open is 0; nil while no commit waits
}

// groupTimeout is how long a commit waits for exchanges. They take microseconds, unless the
// machine is busy.
const groupTimeout = time.Second

// BeginAtomic is called before the first change of an exchange is written.
func (w *Writer) BeginAtomic() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.groups.cut != nil {
		cut := w.groups.cut
		w.mu.Unlock()
		<-cut
		w.mu.Lock()
	}
	w.groups.open++
}

// JoinAtomic is BeginAtomic for a caller that may be within an exchange, and so must not wait for
// the exchanges to end.
func (w *Writer) JoinAtomic() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups.open++
}

// EndAtomic is called after the last change of an exchange was written.
func (w *Writer) EndAtomic() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.groups.open--
	if w.groups.open == 0 && w.groups.none != nil {
		close(w.groups.none)
		w.groups.none = nil
	}
}

// awaitGroups returns when no exchange is being written, at the latest after groupTimeout. The
// caller holds mu, and calls resumeGroups when it has taken the changes.
func (w *Writer) awaitGroups() {
	if w.groups.open == 0 {
		return
	}
	none := make(chan struct{})
	w.groups.cut = make(chan struct{})
	w.groups.none = none
	w.mu.Unlock()
	limit := time.NewTimer(groupTimeout)
	defer limit.Stop()
	select {
	case <-none:
	case <-limit.C:
	}
	w.mu.Lock()
}

// resumeGroups lets exchanges start again. The caller holds mu.
func (w *Writer) resumeGroups() {
	if w.groups.cut != nil {
		close(w.groups.cut)
		w.groups.cut, w.groups.none = nil, nil
	}
}
