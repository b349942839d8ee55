package kv

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Writer collects the changes of all sessions and commits them in groups. While one group is
// being written, the next one gathers, so the cost per message falls as the load rises. A broker
// without a cluster uses it as its journal. commonLog is built on it.
//
// While the store fails (storehealth.go), changes gather, and are tried again until they are
// committed. Two things limit how much gathers: changes that later ones replace are removed
// (compact.go), and messages that would have to be stored are refused (refusal.go).
type Writer struct {
	// put commits units. It returns a function that is called before their waiters are told, or
	// nil to call settle.
	put func(ctx context.Context, units []unit) (then func(wait *ack.Pending), err error)
	// afterCommit makes wait also wait for everything that was committed before. It may be nil.
	afterCommit func(wait *ack.Pending)
	timeout     time.Duration // for one commit
	log         *slog.Logger
	health      health

	mu         sync.Mutex
	units      []unit
	chunk      int       // the approximate number of bytes of the next commit
	committing int       // number of units that are being committed
	began      time.Time // when that commit began
	bytes      int       // of units
	groups     atomicGroups
	reserved   int // bytes that are reserved; see enter
	compact    int // the value of bytes after the last compaction
	last       uint64
	waiters    []waiter
	// completing is set from the commit of units until then or settle has added what their waiters
	// must also wait for.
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
	dedupRecord []byte // to propose after the commit, or nil; see commonnotes.go
	bytes       int
}

// waiter waits for all units up to a number.
type waiter struct {
	upTo uint64
	a    *ack.Pending
	// survivesFailure: it keeps waiting while the store fails.
	survivesFailure bool
}

const (
	// MaxPendingBytes is the number of bytes above which a journal has no room.
	MaxPendingBytes = 64 << 20
	// maxReservedBytes is how many bytes the program may reserve while messages that must be stored
	// are refused.
	maxReservedBytes = 16 << 20
	// MaxCommitBytes is the approximate number of bytes of one commit. After one that has taken longer
	// than its limit, the next ones are smaller, down to minCommitBytes, since the link may be slow.
	MaxCommitBytes = 8 << 20
	minCommitBytes = 64 << 10
	// localCommitTimeout is how long one commit may take in a broker without a cluster.
	localCommitTimeout = 30 * time.Second
	// hangTimeout is how long a commit may take to return after its context has ended.
	hangTimeout = time.Second
)

// NewWriter returns the journal of a broker without a cluster.
func NewWriter(s Storage, log *slog.Logger) *Writer {
	j := new(Writer)
	j.init(log, localCommitTimeout, 0)
	j.put = func(ctx context.Context, units []unit) (func(*ack.Pending), error) {
		ops := units[0].ops
		for i := range units[1:] {
			ops = append(ops[:len(ops):len(ops)], units[i+1].ops...)
		}
		return nil, s.Commit(ctx, ops)
	}
	return j
}

func (j *Writer) init(log *slog.Logger, limit, patience time.Duration) {
	j.chunk = MaxCommitBytes
	j.log, j.timeout, j.wake, j.mustWait = log, limit, make(chan struct{}, 1), func() bool {
		return false
	}
	j.health.log, j.health.timeout = log, patience
}

// Write adds changes, in order. It never blocks. The caller must not change the slices in ops
// afterwards.
func (j *Writer) Write(ops ...Op) {
	size := SizeOf(ops)
	j.mu.Lock()
	if n := len(j.units); n > j.committing && j.units[n-1].space == "" &&
		(j.units[n-1].bytes < MaxCommitBytes || j.groups.open > 0) {
		u := &j.units[n-1]
		j.last++ // u.number stays that of its first change: see committed
		u.ops = append(u.ops, ops...)
		u.bytes += size
		j.grow(size)
	} else {
		j.add(unit{ops: append([]Op(nil), ops...), bytes: size})
	}
	j.mu.Unlock()
	j.signal()
}

// add adds a unit. The caller holds mu.
func (j *Writer) add(u unit) {
	j.last++
	u.number = j.last
	j.units = append(j.units, u)
	j.grow(u.bytes)
}

// grow counts added bytes. The caller holds mu.
func (j *Writer) grow(size int) {
	if j.bytes += size; j.bytes >= MaxPendingBytes {
		j.health.refuse()
	}
}

func SizeOf(ops []Op) (size int) {
	for i := range ops {
		size += opCost + len(ops[i].Space) + len(ops[i].Key) + len(ops[i].Value)
	}
	return size
}

// opCost is the memory that an Op needs in addition to its bytes.
const opCost = 64

// Full reports whether the store fails and there is no more room for changes.
func (j *Writer) Full() bool {
	if !j.health.fails() {
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.bytes >= MaxPendingBytes
}

// Await makes a wait until everything written so far is durable.
func (j *Writer) Await(a *ack.Pending) { j.AwaitWritten(a, false) }

// AwaitDespiteFailure is await for a waiter that keeps waiting while the store fails.
func (j *Writer) AwaitDespiteFailure(a *ack.Pending) { j.AwaitWritten(a, true) }

func (j *Writer) AwaitWritten(a *ack.Pending, patient bool) {
	j.mu.Lock()
	nothing := len(j.units) == 0 && !j.completing && !j.mustWait()
	j.mu.Unlock()
	if !nothing {
		a.Add()
		j.AddWaiter(a, patient)
	}
}

// Flush returns when everything written so far is durable.
func (j *Writer) Flush(ctx context.Context) error { return ack.Await(ctx, j.Await) }

// Enqueue gives back one count of a, on another goroutine, when everything written so far is
// durable.
func (j *Writer) Enqueue(a *ack.Pending) { j.AddWaiter(a, false) }

// EnqueueDespiteFailure is enqueue for a waiter that keeps waiting while the store fails, until the
// broker stops.
func (j *Writer) EnqueueDespiteFailure(a *ack.Pending) { j.AddWaiter(a, true) }

func (j *Writer) AddWaiter(a *ack.Pending, patient bool) {
	j.mu.Lock()
	j.waiters = append(j.waiters, waiter{j.last, a, patient})
	j.mu.Unlock()
	j.signal()
}

// Refuses reports whether messages that must be stored are refused at present.
func (j *Writer) Refuses() bool { return j.health.refuses() }

// Fails reports whether the last commit has failed.
func (j *Writer) Fails() bool { return j.health.fails() }

// CountRefused counts a message that was refused because the store fails, for the log.
func (j *Writer) CountRefused() { j.health.refused.Add(1) }

// Throttle returns when the journal has room, or when ctx ends. While messages that must be stored
// are refused, it does not wait.
func (j *Writer) Throttle(ctx context.Context) { _ = j.Reserve(ctx, 0) }

// Reserve reserves room in the journal until giveBack.
func (j *Writer) Reserve(ctx context.Context, bytes int) error {
	return j.until(ctx, func() bool {
		ok := j.bytes+j.reserved < MaxPendingBytes || (j.Refuses() && j.reserved < maxReservedBytes)
		if ok {
			j.reserved += bytes
		}
		return ok
	})
}

// AwaitRoom returns when the journal has room, even while the store fails.
func (j *Writer) AwaitRoom(ctx context.Context) error {
	return j.until(ctx, func() bool { return j.bytes < MaxPendingBytes })
}

// until returns when enough returns true. It calls enough, with mu held, whenever there may be more
// room.
func (j *Writer) until(ctx context.Context, enough func() bool) error {
	return j.room.Until(ctx, &j.mu, enough)
}

// Release returns the room that enter has reserved, because the change has been written or is
// not needed.
func (j *Writer) Release(bytes int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.reserved -= bytes
	j.notifyRoom()
}

func (j *Writer) signal() {
	syncx.Notify(j.wake)
}

// takeWaiters removes and returns the waiters, and the patient ones only if patient is set.
func (j *Writer) takeWaiters(patient bool) (taken []waiter) {
	j.mu.Lock()
	defer j.mu.Unlock()
	var left []waiter
	for _, w := range j.waiters {
		if w.survivesFailure && !patient {
			left = append(left, w)
		} else {
			taken = append(taken, w)
		}
	}
	j.waiters = left
	return taken
}

func finishAll(waiters []waiter, code packets.ReasonCode) {
	for _, w := range waiters {
		w.a.Finish(code)
	}
}

// When a client publishes a QoS 2 message, the journal gets the queue entries of the subscribers,
// and then the packet identifier. If the broker crashed after it had stored only the entries, the
// client would send the message again after the restart, and the subscribers would get it twice. So
// the journal of a broker without a cluster begins no commit in between, and puts all of them into
// one unit, however large it becomes.

// atomicGroups counts the QoS 2 messages whose changes are being written. It is guarded by
// Writer.mu.
type atomicGroups struct {
	open int
	// cut is closed when the next commit has begun. Until then, no exchange begins. It is nil while
	// no commit waits.
	cut  chan struct{}
	none chan struct{} // closed when open is 0; nil while no commit waits
}

// groupTimeout is how long a commit waits for exchanges. They take microseconds, unless the
// machine is busy.
const groupTimeout = time.Second

// BeginAtomic is called before the first change of an exchange is written.
func (j *Writer) BeginAtomic() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.groups.cut != nil {
		cut := j.groups.cut
		j.mu.Unlock()
		<-cut
		j.mu.Lock()
	}
	j.groups.open++
}

// EndAtomic is called after the last change of an exchange was written.
func (j *Writer) EndAtomic() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.groups.open--
	if j.groups.open == 0 && j.groups.none != nil {
		close(j.groups.none)
		j.groups.none = nil
	}
}

// awaitGroups returns when no exchange is being written, at the latest after groupTimeout. The
// caller holds mu, and calls resumeGroups when it has taken the changes.
func (j *Writer) awaitGroups() {
	if j.groups.open == 0 {
		return
	}
	none := make(chan struct{})
	j.groups.cut, j.groups.none = make(chan struct{}), none
	j.mu.Unlock()
	limit := time.NewTimer(groupTimeout)
	defer limit.Stop()
	select {
	case <-none:
	case <-limit.C:
	}
	j.mu.Lock()
}

// resumeGroups lets exchanges begin again. The caller holds mu.
func (j *Writer) resumeGroups() {
	if j.groups.cut != nil {
		close(j.groups.cut)
		j.groups.cut, j.groups.none = nil, nil
	}
}
