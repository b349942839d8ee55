package badger

import (
	"encoding/binary"
	"fmt"

	"github.com/dgraph-io/badger/v4"

	"github.com/shoalmq/shoal"
)

// A transaction of badger is limited to a part of a table in memory. A larger Commit uses a
// journal: its operations are first written as entries, followed by a marker that the journal is
// complete. Then they are applied in as many transactions as necessary, and finally the marker and
// the journal are deleted. When the store is opened, an incomplete journal is deleted, and a
// complete one is applied from the start, which leads to the same state.

func (s *Store) commitInParts(db *badger.DB, ops []shoal.Op) error {
	w := s.newWriter(db, true)
	defer w.discard()
	if err := w.removeAll(prefixJournal); err != nil { // entries of a failed Commit
		return err
	}
	for i := range ops {
		if err := w.put(prefixJournal, journalKey(uint64(i)), encodeOp(&ops[i])); err != nil {
			return err
		}
	}
	if err := w.put(keyMarker, keyMarker, nil); err != nil {
		return err
	}
	if err := w.commit(); err != nil {
		return err
	}
	s.replay = true
	if err := s.applyJournal(db); err != nil {
		return err
	}
	return s.noteCommit()
}

// applyJournal applies a complete journal and deletes it.
func (s *Store) applyJournal(db *badger.DB) error {
	w := s.newWriter(db, true)
	defer w.discard()
	err := w.each(prefixJournal, func(e listed) error {
		op, err := w.journalOp(e.key)
		if err != nil {
			return err
		}
		if err := w.apply(op); err != nil {
			return fmt.Errorf("space %q: %w", op.Space, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := w.put(keyCommits, keyCommits, binary.BigEndian.AppendUint64(nil,
		s.last+1)); err != nil {
		return err
	}
	if err := w.remove(keyMarker); err != nil {
		return err
	}
	if err := w.commit(); err != nil {
		return err
	}
	s.replay = false
	w.begin()
	if err := w.removeAll(prefixJournal); err != nil {
		return err
	}
	return w.commit()
}

func (w *writer) journalOp(key []byte) (*shoal.Op, error) {
	item, err := w.txn.Get(key)
	if err != nil {
		return nil, err
	}
	sealed, err := item.ValueCopy(nil)
	if err != nil {
		return nil, err
	}
	data, err := unseal(key, sealed)
	if err != nil {
		return nil, err
	}
	return decodeOp(data)
}

// encodeOp encodes the Space, the key and the value, each after its length plus one. 0 stands for
// nil.
func encodeOp(op *shoal.Op) (data []byte) {
	for _, field := range [][]byte{[]byte(op.Space), op.Key, op.Value} {
		if field == nil {
			data = append(data, 0)
			continue
		}
		data = append(binary.AppendUvarint(data, uint64(len(field))+1), field...)
	}
	return data
}

func decodeOp(data []byte) (*shoal.Op, error) {
	var fields [3][]byte
	for i := range fields {
		n, size := binary.Uvarint(data)
		if size <= 0 || n > uint64(len(data)-size)+1 {
			return nil, fmt.Errorf("%w: an operation in the journal is cut off; %s", ErrDamaged,
				advice)
		}
		data = data[size:]
		if n > 0 {
			fields[i] = data[: n-1 : n-1]
			data = data[n-1:]
		}
	}
	return &shoal.Op{Space: string(fields[0]), Key: fields[1], Value: fields[2]}, nil
}
