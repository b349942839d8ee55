package kv

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// FencedWriter is a lane of the SharedWriter of a node whose cluster shares one store. It commits
// the changes of each session with the session's Fence. If another node has taken over a session,
// late writes of this node therefore have no effect. Package sessionkv describes the records, and
// node/sharedstore_placement.go how a session moves between nodes.
//
// While the store fails, changes collect and publishers wait. After FailureTimeout, or when too
// much has collected, messages for persistent sessions are refused. Everything else continues. When
// the store works again, so do these sessions.
type FencedWriter struct {
	Writer
	store FencedStorage
	// Gate makes the commits. If it is nil, they go directly to the store.
	Gate Gate
	// InDoubt reports whether a commit that has just returned may not count yet. stale is then
	// called also without Spaces. It may be nil.
	InDoubt func() bool
	// numbered reports whether this is the only lane, so that all changes have one order. It may be
	// nil.
	numbered func() bool
	// stale is called with the Spaces that the store did not let this node write, because another
	// node has taken them over. It calls done once, perhaps later, with the result for those who
	// wait for the writes.
	stale func(spaces []StaleSpace, done func(packets.ReasonCode))
	// proposeDedup proposes deduplication records about committed changes to the replicated log, in
	// the order of the calls, and finishes wait when the log has them; see package fsm.
	proposeDedup func(records [][]byte, wait *ack.Pending)

	proposing *waiters // for the records being proposed; nil if there are none. Guarded by mu
	// staleChecks are the calls of stale that are not done. Guarded by mu.
	staleChecks []*waiters
	// lastBody is the first byte of the last Op.Body. Guarded by mu.
	lastBody *byte
	settling settling
}

// Gate stands between a node and its shared store; see lease.Gate.
type Gate interface {
	// Commit is FencedStorage.CommitFenced for the data of the cluster. Calls with numbered set
	// must come one after another.
	Commit(ctx context.Context, ops []Op, fences map[string]Fence, numbered bool,
	) (stale []string, err error)
}

func (w *FencedWriter) commitFenced(ctx context.Context, ops []Op, fences map[string]Fence,
	numbered bool,
) (stale []string, err error) {
	if w.Gate == nil {
		return w.store.CommitFenced(ctx, ops, fences)
	}
	return w.Gate.Commit(ctx, ops, fences, numbered)
}

// Store returns the store, for reads and for what a node writes about itself.
func (w *FencedWriter) Store() FencedStorage { return w.store }

// waiters has those who wait for deduplication records that are being proposed, or for the result
// of stale, in addition to the waiters of the same commit.
type waiters struct{ waits []*ack.Pending }

// StaleSpace is a Space that this node may no longer write, with the Fence that it has used.
type StaleSpace struct {
	Space string
	Fence Fence
	// DedupRecords are those of the refused changes. They have not been proposed.
	DedupRecords [][]byte
}

// NewFencedWriter returns the writer for a shared store. For stale and proposeDedup, see the
// fields.
func NewFencedWriter(s FencedStorage, log *slog.Logger,
	stale func(spaces []StaleSpace, done func(packets.ReasonCode)),
	proposeDedup func(records [][]byte, wait *ack.Pending),
) *FencedWriter {
	w := &FencedWriter{store: s, stale: stale, proposeDedup: proposeDedup}
	w.init(log, FailureTimeout, FailureTimeout, maxSharedCommitBytes)
	w.teller, _ = s.(FullTeller)
	w.memory, _ = s.(MemoryTeller)
	w.put = w.putFenced
	w.afterCommit = func(wait *ack.Pending) {
		w.awaitStaleChecks(nil, false, wait)
		w.awaitDedupRecords(nil, wait)
	}
	w.mustWait = func() bool { return w.proposing != nil || len(w.staleChecks) > 0 }
	return w
}

// Write adds changes of one Space, which are committed together, and the deduplication record to
// propose after the commit. It never blocks. The caller must not change dedupRecord and ops
// afterwards. The result is the number of the change.
func (w *FencedWriter) Write(space string, fence Fence, dedupRecord []byte, ops ...Op) uint64 {
	u := unit{
		space: space, fence: fence, ops: ops, dedupRecord: dedupRecord,
		bytes: len(dedupRecord) + sizeOf(ops),
	}
	w.mu.Lock()
	if len(ops) == 1 && len(ops[0].Body) > 0 {
		// The entries of one message for many sessions have the same body, which counts once.
		body := ops[0].Body
		if &body[0] == w.lastBody {
			u.bytes -= len(body)
		}
		w.lastBody = &body[0]
	}
	first := len(w.units) == w.committing
	u.joined = w.groups.open > 0
	w.add(u)
	number := w.last
	wake := w.mustWake(first)
	w.mu.Unlock()
	if wake {
		w.signal()
	}
	return number
}

// putFenced commits units. After that, then handles the Spaces that the store has refused, and
// proposes the deduplication records of the others.
func (w *FencedWriter) putFenced(ctx context.Context,
	units []unit,
) (then func(wait *ack.Pending), err error) {
	ops, fences := mergeUnits(units)
	names, err := w.commitFenced(ctx, ops, fences, w.numbered != nil && w.numbered())
	if err != nil {
		return nil, err
	}
	bytes := 0
	for i := range units {
		bytes += units[i].bytes
	}
	w.settling.settle(time.Time{}, bytes)
	stale := staleSpacesOf(names, units, fences)
	for _, name := range names {
		delete(fences, name)
	}
	records := dedupRecordsOf(units, fences)
	check := len(stale) > 0 || w.InDoubt != nil && w.InDoubt()
	return func(wait *ack.Pending) {
		w.awaitStaleChecks(stale, check, wait)
		w.awaitDedupRecords(records, wait)
	}, nil
}

// staleSpacesOf describes the Spaces that the store has refused.
func staleSpacesOf(names []string, units []unit, fences map[string]Fence) (stale []StaleSpace) {
	if len(names) == 0 {
		return nil
	}
	records := make(map[string][][]byte)
	for i := range units {
		if u := &units[i]; len(u.dedupRecord) > 0 && u.fence == fences[u.space] {
			records[u.space] = append(records[u.space], u.dedupRecord)
		}
	}
	for _, name := range names {
		stale = append(stale, StaleSpace{name, fences[name], records[name]})
	}
	return stale
}

// awaitStaleChecks makes wait also wait until it is known why the store has refused Spaces, now or
// earlier. Until then, this node may still have sessions that it no longer owns, and whose last
// messages the store does not have. It starts a further check if check is set.
func (w *FencedWriter) awaitStaleChecks(stale []StaleSpace, check bool, wait *ack.Pending) {
	w.mu.Lock()
	mine := new(waiters)
	if check {
		w.staleChecks = append(w.staleChecks, mine)
	}
	for _, r := range w.staleChecks {
		wait.Add()
		r.waits = append(r.waits, wait)
	}
	w.mu.Unlock()
	if !check {
		return
	}
	w.stale(stale, func(code packets.ReasonCode) {
		w.mu.Lock()
		w.staleChecks = slices.DeleteFunc(w.staleChecks, func(r *waiters) bool { return r == mine })
		waits := mine.waits
		w.mu.Unlock()
		for _, wt := range waits {
			wt.Finish(code)
		}
	})
}

// dedupRecordsOf returns the deduplication records of the units that were committed. fences has
// only the Spaces that the store has accepted.
func dedupRecordsOf(units []unit, fences map[string]Fence) (records [][]byte) {
	for i := range units {
		if f, committed := fences[units[i].space]; committed && len(units[i].dedupRecord) > 0 &&
			units[i].fence == f {
			records = append(records, units[i].dedupRecord)
		}
	}
	return records
}

// awaitDedupRecords proposes deduplication records, and makes wait also wait for them and for
// earlier ones.
func (w *FencedWriter) awaitDedupRecords(records [][]byte, wait *ack.Pending) {
	w.mu.Lock()
	if len(records) == 0 {
		if w.proposing != nil {
			wait.Add()
			w.proposing.waits = append(w.proposing.waits, wait)
		}
		w.mu.Unlock()
		return
	}
	mine := new(waiters)
	w.proposing = mine
	w.mu.Unlock()
	proposed := ack.NewPending(func(code packets.ReasonCode) {
		w.mu.Lock()
		if w.proposing == mine {
			w.proposing = nil
		}
		waits := mine.waits
		w.mu.Unlock()
		wait.Finish(code)
		for _, wt := range waits {
			wt.Finish(code)
		}
	})
	wait.Add()
	w.proposeDedup(records, proposed)
	proposed.Finish(packets.Success)
}

// mergeUnits combines units into one commit. For each Space it uses the greatest Fence. Units with
// a smaller one are from before the session left this node and came back, and have no effect.
func mergeUnits(units []unit) ([]Op, map[string]Fence) {
	fences := make(map[string]Fence)
	for i := range units {
		u := &units[i]
		if f, known := fences[u.space]; !known || u.fence.Compare(f) > 0 {
			fences[u.space] = u.fence
		}
	}
	ops := make([]Op, 0, 2*len(units))
	for i := range units {
		if u := &units[i]; u.fence == fences[u.space] {
			ops = append(ops, u.ops...)
		}
	}
	return ops, fences
}

// Base returns the Writer on which w is built.
func (w *FencedWriter) Base() *Writer { return &w.Writer }
