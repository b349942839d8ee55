package kv

import (
	"context"
	"log/slog"
	"slices"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/packets"
)

// FencedWriter is the journal of a node in a cluster whose nodes share one store. It is built on
// storeLog, and commits the changes of each session with the session's Fence. If another node has
// taken over a session, late writes of this node therefore have no effect. commonsession.go
// describes the records, and commonmove.go how a session moves between nodes.
//
// While the store fails, changes gather and publishers wait. After FailureTimeout, or when too
// much has gathered, messages for persistent sessions are refused. Everything else continues.
// When the store works again, so do these sessions.
type FencedWriter struct {
	Writer
	store FencedStorage
	// stale is called with the Spaces that the store did not let this node write, because another
	// node has taken them over. It calls done once, perhaps later, with the result for those who
	// wait for the writes.
	stale func(spaces []StaleSpace, done func(packets.ReasonCode))
	// proposeDedup proposes notes about committed changes to the replicated log, in the order of the
	// calls, and finishes wait when the log has them; see commonnotes.go.
	proposeDedup func(notes [][]byte, wait *ack.Pending)

	proposing *waiters // the notes that are being proposed; nil if there are none. Guarded by mu
	// staleChecks are the calls of stale that are not done. Guarded by mu.
	staleChecks []*waiters
}

// Store returns the store, for reads and for writes that need no order.
func (j *FencedWriter) Store() FencedStorage { return j.store }

// waiters has those who wait for notes that are being proposed, or for the result of stale, in
// addition to the waiters of the same commit.
type waiters struct{ waits []*ack.Pending }

// StaleSpace is a Space that this node may no longer write, with the Fence that it has used.
type StaleSpace struct {
	Space string
	Fence Fence
}

// NewFencedWriter returns the writer for a shared store. For stale and note, see the fields.
func NewFencedWriter(s FencedStorage, log *slog.Logger,
	stale func(spaces []StaleSpace, done func(packets.ReasonCode)),
	note func(notes [][]byte, wait *ack.Pending),
) *FencedWriter {
	j := &FencedWriter{store: s, stale: stale, proposeDedup: note}
	j.init(log, FailureTimeout, FailureTimeout)
	j.put, j.afterCommit = j.putFenced, func(wait *ack.Pending) {
		j.awaitStaleChecks(nil, wait)
		j.awaitDedupRecords(nil, wait)
	}
	j.mustWait = func() bool { return j.proposing != nil || len(j.staleChecks) > 0 }
	return j
}

// Write adds changes of one Space, which are committed together, and the note to propose after
// the commit. It never blocks. The caller must not change note and ops afterwards.
func (j *FencedWriter) Write(space string, fence Fence, note []byte, ops ...Op) {
	u := unit{space: space, fence: fence, ops: ops, dedupRecord: note, bytes: len(note) + SizeOf(ops)}
	j.mu.Lock()
	j.add(u)
	j.mu.Unlock()
	j.signal()
}

// putFenced commits units. After that, then handles the Spaces that the store has refused, and
// proposes the notes of the others.
func (j *FencedWriter) putFenced(ctx context.Context,
	units []unit,
) (then func(wait *ack.Pending), err error) {
	ops, fences := mergeUnits(units)
	names, err := j.store.CommitFenced(ctx, ops, fences)
	if err != nil {
		return nil, err
	}
	var stale []StaleSpace
	for _, name := range names {
		stale = append(stale, StaleSpace{name, fences[name]})
		delete(fences, name)
	}
	notes := dedupRecordsOf(units, fences)
	return func(wait *ack.Pending) {
		j.awaitStaleChecks(stale, wait)
		j.awaitDedupRecords(notes, wait)
	}, nil
}

// awaitStaleChecks makes wait also wait until it is known why the store has refused Spaces, now or earlier.
// Until then, this node may still have sessions that it has lost, and whose last messages the store
// does not have.
func (j *FencedWriter) awaitStaleChecks(stale []StaleSpace, wait *ack.Pending) {
	j.mu.Lock()
	mine := new(waiters)
	if len(stale) > 0 {
		j.staleChecks = append(j.staleChecks, mine)
	}
	for _, r := range j.staleChecks {
		wait.Add()
		r.waits = append(r.waits, wait)
	}
	j.mu.Unlock()
	if len(stale) == 0 {
		return
	}
	j.stale(stale, func(code packets.ReasonCode) {
		j.mu.Lock()
		j.staleChecks = slices.DeleteFunc(j.staleChecks, func(r *waiters) bool { return r == mine })
		waits := mine.waits
		j.mu.Unlock()
		for _, w := range waits {
			w.Finish(code)
		}
	})
}

// dedupRecordsOf returns the notes of the units that were committed. fences has only the Spaces that the
// store has accepted.
func dedupRecordsOf(units []unit, fences map[string]Fence) (notes [][]byte) {
	for i := range units {
		if f, committed := fences[units[i].space]; committed && len(units[i].dedupRecord) > 0 &&
			units[i].fence == f {
			notes = append(notes, units[i].dedupRecord)
		}
	}
	return notes
}

// awaitDedupRecords proposes notes, and makes wait also wait for them and for earlier ones.
func (j *FencedWriter) awaitDedupRecords(notes [][]byte, wait *ack.Pending) {
	j.mu.Lock()
	if len(notes) == 0 {
		if j.proposing != nil {
			wait.Add()
			j.proposing.waits = append(j.proposing.waits, wait)
		}
		j.mu.Unlock()
		return
	}
	mine := new(waiters)
	j.proposing = mine
	j.mu.Unlock()
	agreed := ack.NewPending(func(code packets.ReasonCode) {
		j.mu.Lock()
		if j.proposing == mine {
			j.proposing = nil
		}
		waits := mine.waits
		j.mu.Unlock()
		wait.Finish(code)
		for _, w := range waits {
			w.Finish(code)
		}
	})
	wait.Add()
	j.proposeDedup(notes, agreed)
	agreed.Finish(packets.Success)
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
	var ops []Op
	for i := range units {
		if u := &units[i]; u.fence == fences[u.space] {
			ops = append(ops, u.ops...)
		}
	}
	return ops, fences
}

// Base returns the storeLog on which j is built.
func (j *FencedWriter) Base() *Writer { return &j.Writer }
