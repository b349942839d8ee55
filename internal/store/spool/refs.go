package spool

import (
	"encoding/binary"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
)

// A session notes its broadcasts in lists of references. Each list is a record in the Space of the
// session, under the key "b" + the number of the entry with which the list began. It has only the
// differences between references, and counts their repetitions. So a list of regular broadcasts
// takes about ten bytes, and an irregular reference takes one to four.

const (
	listKind = 'b'
	// listVersion begins the record. Earlier releases do not know it, and so refuse the store.
	listVersion = 5
	// listSpan is the size of the aligned ranges of entries that no list exceeds. So the search for
	// the list of an entry can begin at the start of that range.
	listSpan = 256
	// maxOpenList is the size up to which a record grows. Each broadcast writes it again.
	maxOpenList = 56
)

// ref is an entry that refers to a broadcast.
type ref struct {
	seq    uint64
	number uint64 // of the broadcast
	subID  uint32 // the Subscription Identifier, or 0
}

// step leads from one ref to the next.
type step struct {
	seqs    uint64
	numbers int64
	subID   uint32
}

// run is a step that is repeated.
type run struct {
	step
	count uint64
}

// refList is a list of references, in the order of their entries.
type refList struct {
	first uint64 // see listKey
	runs  []run
	last  ref // the one to which runs lead
}

func newRefList(first uint64) refList { return refList{first: first, last: ref{seq: first - 1}} }

func listKey(first uint64) []byte { return numberKey(listKind, first) }

func isListKey(key []byte) bool { return len(key) == 9 && key[0] == listKind }

// spanStart returns the least number that the list of an entry can have in its key.
func spanStart(seq uint64) uint64 { return seq - seq%listSpan }

func (r ref) after(s step) ref {
	return ref{r.seq + s.seqs, r.number + uint64(s.numbers), s.subID}
}

func (l *refList) add(r ref) {
	s := step{r.seq - l.last.seq, int64(r.number - l.last.number), r.subID}
	if n := len(l.runs); n > 0 && l.runs[n-1].step == s {
		l.runs[n-1].count++
	} else {
		l.runs = append(l.runs, run{s, 1})
	}
	l.last = r
}

// all is an iterator over the references.
func (l *refList) all(yield func(ref) bool) {
	r := ref{seq: l.first - 1}
	for _, run := range l.runs {
		for range run.count {
			r = r.after(run.step)
			if !yield(r) {
				return
			}
		}
	}
}

// A run begins with a number that has step.numbers above these bits. Each bit says that a further
// number follows.
const (
	hasCount = 1 << iota // otherwise it is 1
	hasRest              // step.seqs and step.subID, which are otherwise 1 and as before
	runBits  = iota
)

func (l *refList) appendTo(b []byte) []byte {
	b = append(b, listVersion)
	subID := uint32(0)
	for _, run := range l.runs {
		head := run.numbers << runBits
		if run.count > 1 {
			head |= hasCount
		}
		if run.seqs != 1 || run.subID != subID {
			head |= hasRest
		}
		b = codec.AppendUint(b, uint64(head<<1^head>>63)) // the sign is the lowest bit
		if head&hasCount != 0 {
			b = codec.AppendUint(b, run.count)
		}
		if head&hasRest != 0 {
			b = codec.AppendUint(codec.AppendUint(b, run.seqs), uint64(run.subID))
		}
		subID = run.subID
	}
	return b
}

// readRefList reads the record of a list.
func readRefList(key, value []byte) (refList, error) {
	l, err := decodeRefList(binary.BigEndian.Uint64(key[1:]), value)
	if err != nil {
		return l, fmt.Errorf("key %x: %w", key, err)
	}
	return l, nil
}

func decodeRefList(first uint64, value []byte) (refList, error) {
	l := newRefList(first)
	r := codec.NewReader(value)
	if v := r.Byte(); v != listVersion {
		return l, fmt.Errorf("%w: %d", record.ErrVersion, v)
	}
	for r.More() {
		unsigned := r.Uint()
		head := int64(unsigned>>1) ^ -int64(unsigned&1)
		next := run{step{1, head >> runBits, l.last.subID}, 1}
		if head&hasCount != 0 {
			next.count = r.Uint()
		}
		if head&hasRest != 0 {
			next.seqs = r.Uint()
			next.subID = r.Uint32()
		}
		l.runs = append(l.runs, next)
		l.last = l.last.after(step{
			next.seqs * next.count, next.numbers * int64(next.count), next.subID,
		})
		if min(next.seqs, next.count) == 0 || max(next.seqs, next.count) > listSpan ||
			spanStart(l.last.seq) != spanStart(first) {
			r.Fail()
		}
	}
	return l, r.Err()
}

// openList is the record of the last list of a session, while that list can grow. With it, a
// further broadcast needs no reading.
type openList struct {
	first uint64 // 0 if there is none
	size  uint8
	value [maxOpenList]byte
}

// add adds a reference to the list, or begins a new list with it. It returns the record.
func (o *openList) add(r ref) (key, value []byte) {
	if o.first != 0 && spanStart(o.first) == spanStart(r.seq) {
		l, _ := decodeRefList(o.first, o.value[:o.size]) // it was encoded below
		l.add(r)
		value = l.appendTo(make([]byte, 0, o.size+8))
	}
	if value == nil || len(value) > maxOpenList {
		l := newRefList(r.seq)
		l.add(r)
		value = l.appendTo(nil)
		*o = openList{first: r.seq}
	}
	clear(o.value[:])
	o.size = uint8(copy(o.value[:], value))
	return listKey(o.first), value
}
