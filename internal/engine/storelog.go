package engine

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// storeLog collects the changes of all sessions and commits them in groups. While one group is
// being written, the next one gathers, so the cost per message falls as the load rises. A broker
// without a cluster uses it as its journal. commonLog is built on it.
//
// While the store fails (storehealth.go), changes gather, and are tried again until they are
// committed. Two things limit how much gathers: changes that later ones replace are removed
// (compact.go), and messages that would have to be stored are refused (refusal.go).
type storeLog struct {
	// put commits units. It returns a function that is called before their waiters are told, or
	// nil to call settle.
	put func(ctx context.Context, units []storeUnit) (then func(wait *acceptance), err error)
	// settle makes wait also wait for everything that was committed before. It may be nil.
	settle func(wait *acceptance)
	limit  time.Duration // for one commit
	log    *slog.Logger
	health storeHealth

	mu        sync.Mutex
	units     []storeUnit
	chunk     int       // the approximate number of bytes of the next commit
	flying    int       // number of units that are being committed
	began     time.Time // when that commit began
	bytes     int       // of units
	exchanges exchanges
	entered   int // bytes that are reserved; see enter
	compact   int // the value of bytes after the last compaction
	last      uint64
	waiters   []storeWaiter
	// settling is set from the commit of units until then or settle has added what their waiters
	// must also wait for.
	settling bool
	// unsettled reports whether waiters must wait although there are no units. It is called with
	// mu held.
	unsettled func() bool
	room      broadcast // bytes has fallen
	wake      chan struct{}
}

// storeUnit is a number of changes that are committed together.
type storeUnit struct {
	number uint64 // of its first change
	// space is the Space of all ops, which is written with fence. It is "" without a fence, and
	// then ops may be for several Spaces.
	space string
	fence Fence
	ops   []Op
	note  []byte // to propose after the commit, or nil; see commonnotes.go
	bytes int
}

// storeWaiter waits for all units up to a number.
type storeWaiter struct {
	upTo uint64
	a    *acceptance
	// patient: it keeps waiting while the store fails.
	patient bool
}

const (
	// journalHigh is the number of bytes above which a journal has no room.
	journalHigh = 64 << 20
	// enteredHigh is how many bytes the program may reserve while messages that must be stored
	// are refused.
	enteredHigh = 16 << 20
	// storeChunk is the approximate number of bytes of one commit. After one that has taken longer
	// than its limit, the next ones are smaller, down to leastChunk, since the link may be slow.
	storeChunk = 8 << 20
	leastChunk = 64 << 10
	// ownStoreLimit is how long one commit may take in a broker without a cluster.
	ownStoreLimit = 30 * time.Second
	// hangLimit is how long a commit may take to return after its context has ended.
	hangLimit = time.Second
)

// newStoreLog returns the journal of a broker without a cluster.
func newStoreLog(s Storage, log *slog.Logger) *storeLog {
	j := new(storeLog)
	j.init(log, ownStoreLimit, 0)
	j.put = func(ctx context.Context, units []storeUnit) (func(*acceptance), error) {
		ops := units[0].ops
		for i := range units[1:] {
			ops = append(ops[:len(ops):len(ops)], units[i+1].ops...)
		}
		return nil, s.Commit(ctx, ops)
	}
	return j
}

func (j *storeLog) init(log *slog.Logger, limit, patience time.Duration) {
	j.chunk = storeChunk
	j.log, j.limit, j.wake, j.unsettled = log, limit, make(chan struct{}, 1), func() bool {
		return false
	}
	j.health.log, j.health.patience = log, patience
}

// write adds changes, in order. It never blocks. The caller must not change the slices in ops
// afterwards.
func (j *storeLog) write(ops ...Op) {
	size := sizeOf(ops)
	j.mu.Lock()
	if n := len(j.units); n > j.flying && j.units[n-1].space == "" &&
		(j.units[n-1].bytes < storeChunk || j.exchanges.open > 0) {
		u := &j.units[n-1]
		j.last++ // u.number stays that of its first change: see committed
		u.ops = append(u.ops, ops...)
		u.bytes += size
		j.grow(size)
	} else {
		j.add(storeUnit{ops: append([]Op(nil), ops...), bytes: size})
	}
	j.mu.Unlock()
	j.signal()
}

// add adds a unit. The caller holds mu.
func (j *storeLog) add(u storeUnit) {
	j.last++
	u.number = j.last
	j.units = append(j.units, u)
	j.grow(u.bytes)
}

// grow counts added bytes. The caller holds mu.
func (j *storeLog) grow(size int) {
	if j.bytes += size; j.bytes >= journalHigh {
		j.health.refuse()
	}
}

func sizeOf(ops []Op) (size int) {
	for i := range ops {
		size += opCost + len(ops[i].Space) + len(ops[i].Key) + len(ops[i].Value)
	}
	return size
}

// opCost is the memory that an Op needs in addition to its bytes.
const opCost = 64

// full reports whether the store fails and there is no more room for changes.
func (j *storeLog) full() bool {
	if !j.health.fails() {
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.bytes >= journalHigh
}

// await makes a wait until everything written so far is durable.
func (j *storeLog) await(a *acceptance) { j.awaitAll(a, false) }

// awaitPatient is await for a waiter that keeps waiting while the store fails.
func (j *storeLog) awaitPatient(a *acceptance) { j.awaitAll(a, true) }

func (j *storeLog) awaitAll(a *acceptance, patient bool) {
	j.mu.Lock()
	nothing := len(j.units) == 0 && !j.settling && !j.unsettled()
	j.mu.Unlock()
	if !nothing {
		a.add()
		j.wait(a, patient)
	}
}

// flush returns when everything written so far is durable.
func (j *storeLog) flush(ctx context.Context) error { return awaitAcceptance(ctx, j.await) }

// enqueue gives back one count of a, on another goroutine, when everything written so far is
// durable.
func (j *storeLog) enqueue(a *acceptance) { j.wait(a, false) }

// enqueuePatient is enqueue for a waiter that keeps waiting while the store fails, until the
// broker stops.
func (j *storeLog) enqueuePatient(a *acceptance) { j.wait(a, true) }

func (j *storeLog) wait(a *acceptance, patient bool) {
	j.mu.Lock()
	j.waiters = append(j.waiters, storeWaiter{j.last, a, patient})
	j.mu.Unlock()
	j.signal()
}

// refuses reports whether messages that must be stored are refused at present.
func (j *storeLog) refuses() bool { return j.health.refuses() }

// fails reports whether the last commit has failed.
func (j *storeLog) fails() bool { return j.health.fails() }

// countRefused counts a message that was refused because the store fails, for the log.
func (j *storeLog) countRefused() { j.health.refused.Add(1) }

// admit returns when the journal has room, or when ctx ends. While messages that must be stored
// are refused, it does not wait.
func (j *storeLog) admit(ctx context.Context) { _ = j.enter(ctx, 0) }

// enter reserves room in the journal until giveBack.
func (j *storeLog) enter(ctx context.Context, bytes int) error {
	return j.until(ctx, func() bool {
		ok := j.bytes+j.entered < journalHigh || (j.refuses() && j.entered < enteredHigh)
		if ok {
			j.entered += bytes
		}
		return ok
	})
}

// awaitRoom returns when the journal has room, even while the store fails.
func (j *storeLog) awaitRoom(ctx context.Context) error {
	return j.until(ctx, func() bool { return j.bytes < journalHigh })
}

// until returns when enough returns true. It calls enough, with mu held, whenever there may be more
// room.
func (j *storeLog) until(ctx context.Context, enough func() bool) error {
	return j.room.until(ctx, &j.mu, enough)
}

// giveBack returns the room that enter has reserved, because the change has been written or is
// not needed.
func (j *storeLog) giveBack(bytes int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entered -= bytes
	j.makeRoom()
}

func (j *storeLog) signal() {
	notify(j.wake)
}

// takeWaiters removes and returns the waiters, and the patient ones only if patient is set.
func (j *storeLog) takeWaiters(patient bool) (taken []storeWaiter) {
	j.mu.Lock()
	defer j.mu.Unlock()
	var left []storeWaiter
	for _, w := range j.waiters {
		if w.patient && !patient {
			left = append(left, w)
		} else {
			taken = append(taken, w)
		}
	}
	j.waiters = left
	return taken
}

func finishAll(waiters []storeWaiter, code packets.ReasonCode) {
	for _, w := range waiters {
		w.a.finish(code)
	}
}
