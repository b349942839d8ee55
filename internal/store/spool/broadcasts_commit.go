package spool

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A session does not keep its lists in memory, and cannot read them while it is locked. So it only
// writes which of its entries have ended, as deletions of keys that no store has. Commit reads the
// lists, and replaces these Ops by changes of them. Commits follow each other, so nothing else
// changes a list meanwhile.

// endedKind and the number of an entry are such a key. Without a number, it stands for all entries.
const endedKind = 'x'

// concurrentReads is how many sessions a Commit reads at a time, because a store may be far away.
const concurrentReads = 16

// AppendEndOps is the function of that name for a session that may have references.
func (s *Summary) AppendEndOps(ops []kv.Op, space string, e *session.Entry) []kv.Op {
	if s.Covers(e.Seq) {
		ops = append(ops, s.Delete(space))
	}
	at := len(ops)
	ops = AppendEndOps(ops, space, e)
	if e.Seq <= s.lastRef {
		ops[at].Key[0] = endedKind
		if e.Seq >= s.open.first {
			s.open = openList{} // writing it again would bring the entry back
		}
	}
	return ops
}

// DeleteSpace returns the Ops that delete all records of a session.
func (s *Summary) DeleteSpace(space string) (ops []kv.Op) {
	if s.lastRef != 0 {
		ops = append(ops, kv.Op{Space: space, Key: []byte{endedKind}})
	}
	*s = Summary{SharesBodies: s.SharesBodies, HasWill: s.HasWill}
	return append(ops, kv.Op{Space: space})
}

// endedRange returns the numbers of the entries that an Op ends. ok is false for other Ops.
func endedRange(op *kv.Op) (from, through uint64, ok bool) {
	switch {
	case op.Value != nil || len(op.Key) == 0 || op.Key[0] != endedKind || !isSession(op.Space):
		return 0, 0, false
	case len(op.Key) == 1:
		return 0, math.MaxUint64, true
	}
	seq := binary.BigEndian.Uint64(op.Key[1:])
	return seq, seq, true
}

// listEdit is what one Commit does to the lists of a session.
type listEdit struct {
	space         string
	from, through uint64             // includes the entries that end
	lists         map[uint64]refList // in that range, by refList.first
	ended         map[uint64]bool    // the entries that end
	allEnd        bool
	removed       []refList
}

// Commit is that of the store for Ops among which may be those of a Summary.
func (b *Broadcasts) Commit(ctx context.Context, ops []kv.Op) error {
	edits := editsOf(ops)
	err := b.readEdited(ctx, edits)
	if err != nil {
		return err
	}
	if err := b.Storage.Commit(ctx, applyEdits(ops, edits)); err != nil {
		b.doubtful = max(b.doubtful, len(ops))
		return err
	}
	// When Ops are repeated, the store may have the lists of a later session of the same client
	// already. Their broadcasts must not be deleted, so all of them stay until the next start.
	if b.doubtful > 0 {
		b.doubtful = max(b.doubtful-len(ops), 0)
		return nil
	}
	for _, edit := range edits {
		for i := range edit.removed {
			b.release(&edit.removed[i])
		}
	}
	return nil
}

// editsOf returns a listEdit for each Space in which references may end.
func editsOf(ops []kv.Op) (edits map[string]*listEdit) {
	for i := range ops {
		from, through, ok := endedRange(&ops[i])
		if !ok {
			continue
		}
		if edits == nil {
			edits = make(map[string]*listEdit)
		}
		space := ops[i].Space
		if edits[space] == nil {
			edits[space] = &listEdit{
				space: space, from: from,
				lists: make(map[uint64]refList), ended: make(map[uint64]bool),
			}
		}
		edit := edits[space]
		edit.from = min(edit.from, from)
		edit.through = max(edit.through, through)
	}
	return edits
}

// readEdited gives each listEdit the lists that the store has.
func (b *Broadcasts) readEdited(ctx context.Context, edits map[string]*listEdit) error {
	if edits == nil {
		return nil
	}
	var readers sync.WaitGroup
	turns := make(chan struct{}, concurrentReads)
	failures := make([]error, len(edits))
	for i, edit := range slices.Collect(maps.Values(edits)) {
		turns <- struct{}{}
		readers.Go(func() {
			defer func() { <-turns }()
			lists, _, err := b.readLists(ctx, edit.space, spanStart(edit.from),
				func(l refList, _ int) bool { return l.first <= edit.through })
			for _, l := range lists {
				edit.lists[l.first] = l
			}
			if edit.through != math.MaxUint64 { // damage must not keep a session from being deleted
				failures[i] = err
			}
		})
	}
	readers.Wait()
	return cmp.Or(failures...)
}

// applyEdits returns the Ops for the store. It does not change ops.
func applyEdits(ops []kv.Op, edits map[string]*listEdit) []kv.Op {
	if edits == nil {
		return ops
	}
	result := make([]kv.Op, 0, len(ops))
	for i := range ops {
		op := &ops[i]
		if edit := edits[op.Space]; edit == nil || edit.follow(op) {
			result = append(result, *op)
		}
	}
	for _, space := range slices.Sorted(maps.Keys(edits)) {
		result = edits[space].finish(result)
	}
	return result
}

// follow notes the effect of an Op, and reports whether the store must get it.
func (e *listEdit) follow(op *kv.Op) bool {
	from, through, ends := endedRange(op)
	switch {
	case ends && from == through:
		e.ended[from] = true
	case ends:
		e.allEnd = true
	case op.Key == nil:
		e.finish(nil) // the next Ops are those of another queue
	case isListKey(op.Key):
		l, _ := readRefList(op.Key, op.Value) // openList has encoded it
		e.lists[l.first] = l
	}
	return !ends
}

// finish appends the Ops that delete the entries which have ended, and empties e.
func (e *listEdit) finish(ops []kv.Op) []kv.Op {
	for _, first := range slices.Sorted(maps.Keys(e.lists)) {
		l := e.lists[first]
		kept, removed := newRefList(first), newRefList(first)
		for r := range l.all {
			if e.allEnd || e.ended[r.seq] {
				delete(e.ended, r.seq)
				removed.add(r)
			} else {
				kept.add(r)
			}
		}
		if removed.runs == nil {
			continue
		}
		e.removed = append(e.removed, removed)
		op := kv.Op{Space: e.space, Key: listKey(first)}
		if kept.runs != nil {
			op.Value = kept.appendTo(nil)
		}
		ops = append(ops, op)
	}
	for _, seq := range slices.Sorted(maps.Keys(e.ended)) { // these have records of their own
		ops = append(ops, kv.Op{Space: e.space, Key: EntryKey(seq)})
	}
	clear(e.lists)
	clear(e.ended)
	e.allEnd = false
	return ops
}
