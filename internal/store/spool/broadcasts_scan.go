package spool

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

const (
	// The sessions of a fleet read the same broadcasts, so some short ones stay in memory.
	cachedBroadcasts = 4096
	maxCachedRecord  = 512
	// listsAtOnce is how many lists a Scan reads ahead.
	listsAtOnce = 8
)

// broadcast is a record that has been read. It never changes.
type broadcast struct {
	number uint64
	entry  session.Entry
	body   int // the size of the body that the entry shares
}

// Scan is that of the store. In the Space of a session, it also passes the record of an entry for
// each reference, unless its broadcast is missing. It begins no Scan of the store within another.
func (b *Broadcasts) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	s := queueScan{b: b, space: space, next: from, fn: fn}
	switch {
	case isSession(space) && from == nil:
		return s.whole(ctx)
	case isSession(space) && len(from) == 9 && from[0] == 'q' && b.inUse.Load():
		return s.from(ctx, binary.BigEndian.Uint64(from[1:]))
	}
	return b.Storage.Scan(ctx, space, from, fn)
}

func isSession(space string) bool { return strings.HasPrefix(space, kv.SessionPrefix) }

// queueScan merges the references of a session with its other records.
type queueScan struct {
	b     *Broadcasts
	space string
	fn    func(key, value []byte) error
	next  []byte // the key with which the records of the store continue
	atEnd bool   // the store has no further record
}

// errPause ends a Scan of the store. It is not errEnough, which the caller's function may return.
var errPause = errors.New("the scan continues later")

// whole passes all records. The lists come before the entries, so a session without lists needs
// only one Scan.
func (s *queueScan) whole(ctx context.Context) error {
	var lists []refList
	var damage error
	err := s.passUntil(ctx, func(key, value []byte) bool {
		if isListKey(key) {
			s.b.inUse.Store(true)
			var l refList
			l, damage = readRefList(key, value)
			lists = append(lists, l)
		}
		return damage != nil || lists != nil && bytes.Compare(key, []byte{'q'}) >= 0
	})
	if err := cmp.Or(err, damage); err != nil {
		return err
	}
	if err := s.passRefs(ctx, lists, 0); err != nil {
		return err
	}
	return s.passRest(ctx)
}

// from passes the records from an entry on.
func (s *queueScan) from(ctx context.Context, seq uint64) error {
	for first, more := spanStart(seq), true; more; {
		var lists []refList
		var err error
		lists, more, err = s.b.readLists(ctx, s.space, first, func(l refList, read int) bool {
			first = l.first
			return read < listsAtOnce
		})
		if err == nil {
			err = s.passRefs(ctx, lists, seq)
		}
		if err != nil {
			return err
		}
	}
	return s.passRest(ctx)
}

// passRefs passes the references from an entry on, and the records before them.
func (s *queueScan) passRefs(ctx context.Context, lists []refList, from uint64) error {
	for _, l := range lists {
		for r := range l.all {
			if r.seq < from {
				continue
			}
			if err := s.passRef(ctx, r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *queueScan) passRef(ctx context.Context, r ref) error {
	key := EntryKey(r.seq)
	if !s.atEnd && bytes.Compare(s.next, key) < 0 {
		err := s.passUntil(ctx, func(other, _ []byte) bool { return bytes.Compare(other, key) > 0 })
		if err != nil {
			return err
		}
	}
	value, err := s.b.entryFor(ctx, r)
	if value == nil {
		return err
	}
	return s.fn(key, value)
}

func (s *queueScan) passRest(ctx context.Context) error {
	if s.atEnd {
		return nil
	}
	return s.b.Storage.Scan(ctx, s.space, s.next, s.fn)
}

// passUntil passes the next records of the store, and stops before one for which stop is true.
func (s *queueScan) passUntil(ctx context.Context, stop func(key, value []byte) bool) error {
	err := s.b.Storage.Scan(ctx, s.space, s.next, func(key, value []byte) error {
		if stop(key, value) {
			s.next = bytes.Clone(key)
			return errPause
		}
		return s.fn(key, value)
	})
	if errors.Is(err, errPause) {
		return nil
	}
	s.atEnd = true
	return err
}

// readLists reads the lists of a session from a key on, as long as wants returns true. wants also
// gets the number of lists so far. more reports whether it has refused one.
func (b *Broadcasts) readLists(ctx context.Context, space string, first uint64,
	wants func(l refList, read int) bool,
) (lists []refList, more bool, err error) {
	err = b.Storage.Scan(ctx, space, listKey(first), func(key, value []byte) error {
		if !isListKey(key) {
			return errPause
		}
		l, err := readRefList(key, value)
		if err != nil {
			return fmt.Errorf("space %q: %w", space, err)
		}
		more = !wants(l, len(lists))
		if more {
			return errPause
		}
		lists = append(lists, l)
		return nil
	})
	if errors.Is(err, errPause) {
		err = nil
	}
	return lists, more, err
}

// entryFor returns the record of the entry that a reference stands for. It returns nil if the
// broadcast is missing.
func (b *Broadcasts) entryFor(ctx context.Context, r ref) ([]byte, error) {
	shared, err := b.read(ctx, r.number)
	if shared == nil {
		return nil, err
	}
	e := shared.entry
	e.Seq = r.seq
	if r.subID != 0 {
		e.SubIDs = []uint32{r.subID}
	}
	return appendRecord(nil, &e, shared.body), nil
}

func (b *Broadcasts) read(ctx context.Context, number uint64) (*broadcast, error) {
	cached := &b.cache[number%cachedBroadcasts]
	if known := cached.Load(); known != nil && known.number == number {
		return known, nil
	}
	value, err := get(ctx, b.Storage, kv.SpaceBodies, bodyKey(broadcastID(number)))
	if value == nil || err != nil {
		return nil, err
	}
	e, body, err := ReadEntry(value)
	if err != nil {
		return nil, fmt.Errorf("broadcast %d: %w", number, err)
	}
	found := &broadcast{number, e, body}
	if len(value) <= maxCachedRecord {
		cached.Store(found)
	}
	return found, nil
}
