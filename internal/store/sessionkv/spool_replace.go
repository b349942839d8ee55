package sessionkv

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A shared store serves nobody else during a commit, so a long queue is written again in parts.
// Each part replaces the next range of entries, and the last one also all other records. If the
// node fails in between, the store has the new beginning of the queue and the old rest. That is the
// same queue, as long as the old and the new entries have the same numbers.

// partBytes is about the size of a part, in which each record counts with recordBytes more.
const partBytes, recordBytes = 1 << 20, 128

// ReplaceQueue returns the commits that leave only the records of ops in a Space, besides its paged
// entries. paged may be nil. ops has the entries in order, each followed by its state. Up to
// sameThrough, a number must mean the same entry in ops and in the store; with 0, there is one
// commit.
func ReplaceQueue(space string, paged *session.Paged, sameThrough uint64, ops []kv.Op,
) (commits [][]kv.Op) {
	var part, rest []kv.Op
	var done, last uint64 // the last entry of commits, and of part
	size := 0
	for _, op := range ops {
		kind := op.Key[0]
		seq := uint64(0)
		if (kind == 'q' || kind == 'p') && op.Value != nil {
			seq = binary.BigEndian.Uint64(op.Key[1:])
		}
		early := seq != 0 && seq <= sameThrough
		if early && kind == 'q' && size >= partBytes {
			deletions := deleteRange(space, entryKey(done+1), entryKey(last+1), paged)
			commits = append(commits, append(deletions, part...))
			part = nil
			size = 0
			done = last
		}
		if early {
			part = append(part, op)
			last = seq
			size += recordBytes + len(op.Value) + len(op.Body)
		}
		if !early || kind == 'p' { // the last commit deletes all states
			rest = append(rest, op)
		}
	}
	first, end := []byte{0}, []byte{0xff}
	deletions := []kv.Op{{Space: space}}
	if done > 0 {
		deletions = append(deleteRange(space, first, entryKey(1), nil),
			deleteRange(space, entryKey(done+1), end, paged)...)
	} else if paged != nil {
		deletions = deleteRange(space, first, end, paged)
	}
	return append(commits, slices.Concat(deletions, part, rest))
}

// deleteRange returns the Ops that delete the records from one key up to another, except for the
// paged entries.
func deleteRange(space string, from, end []byte, paged *session.Paged) []kv.Op {
	ops := []kv.Op{{Space: space, Key: from, End: end}}
	if paged != nil {
		ops = append(ops, ops[0])
		ops[0].End = slices.MinFunc([][]byte{end, entryKey(paged.From)}, bytes.Compare)
		ops[1].Key = slices.MaxFunc([][]byte{from, entryKey(paged.Through + 1)}, bytes.Compare)
	}
	return slices.DeleteFunc(ops, func(op kv.Op) bool { return bytes.Compare(op.Key, op.End) >= 0 })
}
