package badger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/dgraph-io/badger/v4"

	"github.com/shoalmq/shoal"
)

// commit writes ops, in a single transaction if possible. The caller has the turn.
func (s *Store) commit(ops []shoal.Op) error {
	db, err := s.use()
	if err != nil {
		return err
	}
	if err := s.checkSpace(ops); err != nil {
		return err
	}
	if s.replay {
		if err := s.applyJournal(db); err != nil {
			return fmt.Errorf("an earlier commit, which is half written: %w", err)
		}
	}
	if len(ops) == 0 {
		return nil
	}
	w := s.newWriter(db, false)
	defer w.discard()
	err = w.applyAll(ops)
	if err == nil {
		err = w.put(keyCommits, keyCommits, binary.BigEndian.AppendUint64(nil, s.last+1))
	}
	switch {
	case errors.Is(err, badger.ErrTxnTooBig):
		w.discard()
		return s.commitInParts(db, ops)
	case err != nil:
		return err
	}
	if err := w.commit(); err != nil {
		return err
	}
	return s.noteCommit()
}

// noteCommit writes the number of a Commit to the file COMMITS before the Commit returns.
func (s *Store) noteCommit() error {
	s.last++
	_, err := s.commits.WriteAt(commitsRecord(s.last), 0)
	return err
}

// writer writes in one transaction or, if parts is set, in several consecutive ones.
type writer struct {
	db    *badger.DB
	parts bool
	txn   *badger.Txn
	// An iterator of txn would sort all changes of txn each time. Therefore earlier entries are
	// read in base, and new keys are recorded by the prefix of their Space.
	base *badger.Txn
	puts map[string][][]byte

	garbage *garbage
}

func (s *Store) newWriter(db *badger.DB, parts bool) *writer {
	w := &writer{db: db, parts: parts, garbage: &s.garbage}
	w.begin()
	return w
}

func (w *writer) begin() {
	w.txn = w.db.NewTransaction(true)
	w.base = w.db.NewTransaction(false)
	w.puts = make(map[string][][]byte)
}

func (w *writer) discard() {
	w.txn.Discard()
	w.base.Discard()
}

func (w *writer) commit() error {
	w.base.Discard()
	return w.txn.Commit()
}

// try calls change, which modifies the transaction. If the transaction is full, it commits it, and
// calls change again with a new one.
func (w *writer) try(change func() error) error {
	err := change()
	if !w.parts || !errors.Is(err, badger.ErrTxnTooBig) {
		return err
	}
	if err := w.commit(); err != nil {
		return err
	}
	w.begin()
	return change()
}

// put stores an entry whose key starts with prefix.
func (w *writer) put(prefix, key, value []byte) error {
	sealed := seal(key, value)
	if err := w.try(func() error { return w.txn.Set(key, sealed) }); err != nil {
		return err
	}
	w.puts[string(prefix)] = append(w.puts[string(prefix)], key)
	return nil
}

func (w *writer) remove(key []byte) error {
	if item, err := w.base.Get(key); err == nil { // otherwise there is nothing to count
		w.garbage.add(item.KeySize(), item.ValueSize())
	}
	return w.try(func() error { return w.txn.Delete(key) })
}

// removeListed is remove without the search, which takes longer than the deletion.
func (w *writer) removeListed(e listed) error {
	w.garbage.add(int64(len(e.key)), e.valueSize)
	return w.try(func() error { return w.txn.Delete(e.key) })
}

func (w *writer) applyAll(ops []shoal.Op) error {
	for i := range ops {
		if err := w.apply(&ops[i]); err != nil {
			return fmt.Errorf("space %q: %w", ops[i].Space, err)
		}
	}
	return nil
}

func (w *writer) apply(op *shoal.Op) error {
	prefix := spacePrefix(op.Space)
	switch {
	case op.Key == nil:
		return w.removeAll(prefix)
	case len(op.Key) >= chunk:
		return w.changeLong(prefix, entryKey(prefix, op.Key), op.Key[chunk:], op.Value)
	case op.Value == nil:
		return w.remove(entryKey(prefix, op.Key))
	}
	return w.put(prefix, entryKey(prefix, op.Key), op.Value)
}

// changeLong changes one of the long keys that share an entry.
func (w *writer) changeLong(prefix, key, rest, value []byte) error {
	var list []longEntry
	switch item, err := w.txn.Get(key); {
	case errors.Is(err, badger.ErrKeyNotFound):
	case err != nil:
		return err
	default:
		sealed, err := item.ValueCopy(nil)
		if err != nil {
			return err
		}
		data, err := unseal(key, sealed)
		if err != nil {
			return err
		}
		list, err = decodeList(data)
		if err != nil {
			return err
		}
	}
	list = changeList(list, rest, value)
	if len(list) == 0 {
		return w.remove(key)
	}
	return w.put(prefix, key, encodeList(list))
}

// removeAll deletes all entries whose keys start with prefix.
func (w *writer) removeAll(prefix []byte) error {
	puts := w.puts[string(prefix)]
	delete(w.puts, string(prefix))
	for _, key := range puts {
		if err := w.remove(key); err != nil {
			return err
		}
	}
	return w.each(prefix, w.removeListed)
}

// listed is an entry that an iterator has passed.
type listed struct {
	key       []byte
	valueSize int64
}

// each calls fn for all entries with a prefix that existed when the transaction started.
func (w *writer) each(prefix []byte, fn func(listed) error) error {
	for from := prefix; ; {
		list := w.find(prefix, from)
		if len(list) == 0 {
			return nil
		}
		for _, e := range list {
			if err := fn(e); err != nil {
				return err
			}
		}
		from = slices.Concat(list[len(list)-1].key, []byte{0})
	}
}

// find returns some of the entries with a prefix, from the key from on.
func (w *writer) find(prefix, from []byte) (list []listed) {
	it := w.base.NewIterator(badger.IteratorOptions{Prefix: prefix})
	defer it.Close()
	for it.Seek(from); it.ValidForPrefix(prefix) && len(list) < batchEntries; it.Next() {
		list = append(list, listed{it.Item().KeyCopy(nil), it.Item().ValueSize()})
	}
	return list
}
