package diskstore

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// writer turns the operations of one Commit into a batch, and adds up what they delete.
//
// A batch is atomic, so only the last operation on each key matters. The writer adds these in the
// order of their keys, in which pebble inserts and finds them much faster. A message that was
// queued and acknowledged within one Commit is not written at all.
type writer struct {
	db      *pebble.DB
	batch   *pebble.Batch
	garbage int64
	// onDisk finds the sizes of deleted values. Those that are only in memory never reach a table.
	onDisk finder
	stored finder // also finds the keys in memory
}

func newWriter(db *pebble.DB, size int) *writer {
	return &writer{
		db: db, batch: db.NewBatchWithSize(size),
		onDisk: finder{db: db, options: pebble.IterOptions{OnlyReadGuaranteedDurable: true}},
		stored: finder{db: db},
	}
}

// change is an operation on a key, and its place in the Commit.
type change struct {
	*Op
	place int
}

// spaceChanges are the operations on one Space.
type spaceChanges struct {
	name    string
	deleted bool // the whole Space is, before the changes
	changes []change
}

func bySpace(ops []Op) (spaces []*spaceChanges) {
	byName := make(map[string]*spaceChanges)
	var s *spaceChanges
	for i := range ops {
		op := &ops[i]
		if s == nil || s.name != op.Space {
			s = byName[op.Space]
			if s == nil {
				s = &spaceChanges{name: op.Space}
				byName[op.Space] = s
				spaces = append(spaces, s)
			}
		}
		if op.Key == nil {
			s.deleted = true
			s.changes = s.changes[:0]
		} else {
			s.changes = append(s.changes, change{op, i})
		}
	}
	return spaces
}

func (w *writer) applyAll(ops []Op) error {
	defer w.onDisk.close()
	defer w.stored.close()
	for _, s := range bySpace(ops) {
		if err := w.apply(s); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) apply(s *spaceChanges) (err error) {
	prefix := spacePrefix(spaceName(s.name))
	if s.deleted {
		err = w.deleteSpace(prefix)
	}
	slices.SortFunc(s.changes, func(a, b change) int {
		return cmp.Or(bytes.Compare(a.Key, b.Key), a.place-b.place)
	})
	key := prefix
	replaces := false
	for i := 0; i < len(s.changes) && err == nil; i++ {
		c := s.changes[i]
		if i+1 < len(s.changes) && bytes.Equal(c.Key, s.changes[i+1].Key) {
			replaces = true
			continue
		}
		key = append(key[:len(prefix)], c.Key...)
		if c.Value != nil {
			err = w.batch.Set(key, c.Value, nil)
		} else if !replaces || !w.stored.lacks(key) {
			err = w.delete(key)
		}
		replaces = false
	}
	return err
}

func (w *writer) delete(key []byte) error {
	w.garbage += int64(len(key))
	if w.onDisk.seek(key) {
		w.garbage += valueSize(w.onDisk.it)
	}
	return w.batch.Delete(key, nil)
}

// finder looks for keys. One search serves for ascending keys that differ only in their last byte,
// as those of a queue do. It looks no further, because pebble would step over each deleted key.
type finder struct {
	db      *pebble.DB
	options pebble.IterOptions
	it      *pebble.Iterator // nil before the first search
	// The last search has found no key from from up to end. With found, the iterator is at end.
	from, end []byte
	found     bool
	// failed is set after an error. Damage must not keep anybody from deleting.
	failed bool
}

// seek reports whether a key was found. Then the iterator is at that key.
func (f *finder) seek(key []byte) bool {
	if f.it == nil && !f.failed {
		var err error
		f.it, err = f.db.NewIter(&f.options)
		f.failed = err != nil
	}
	if f.it == nil {
		return false
	}
	if bytes.Compare(key, f.from) < 0 || bytes.Compare(key, f.end) >= 0 && !f.isAt(key) {
		f.from = append(f.from[:0], key...)
		f.end = append(append(f.end[:0], key[:len(key)-1]...), 0xff, 0)
		f.found = f.it.SeekGEWithLimit(key, f.end) == pebble.IterValid
		if f.found {
			f.end = append(f.end[:0], f.it.Key()...)
		}
		f.failed = f.failed || f.it.Error() != nil
	}
	return f.isAt(key)
}

func (f *finder) isAt(key []byte) bool { return f.found && bytes.Equal(key, f.end) }

// lacks reports whether it is certain that there is no such key.
func (f *finder) lacks(key []byte) bool { return !f.seek(key) && !f.failed }

func (f *finder) close() {
	if f.it != nil {
		_ = f.it.Close() // its error is in failed
	}
}

func valueSize(it *pebble.Iterator) int64 {
	value := it.LazyValue()
	return int64(value.Len())
}

// fewKeys is the number of keys up to which a Space is deleted key by key. Each new session starts
// with the deletion of its Space, and thousands of deleted ranges make all reads slow.
const fewKeys = 64

func (w *writer) deleteSpace(prefix []byte) error {
	var keys [][]byte
	err := each(w.db, prefix, spaceEnd(prefix), func(it *pebble.Iterator) bool {
		w.garbage += int64(len(it.Key())) + valueSize(it)
		if len(keys) <= fewKeys {
			keys = append(keys, bytes.Clone(it.Key()))
		}
		return true
	})
	if len(keys) > fewKeys || err != nil {
		return w.batch.DeleteRange(prefix, spaceEnd(prefix), nil)
	}
	for _, key := range keys {
		if err := w.batch.Delete(key, nil); err != nil {
			return err
		}
	}
	return nil
}
