package spool

import (
	"bytes"
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A single broker stores the sums of a session's paged entries, so that its start need not read
// them. The record may lag behind: the start reads the entries before and after its range. It is
// deleted before an entry in its range changes.

// SummaryKey is the key of that record in the Space of a session. It comes before those of the
// entries.
var SummaryKey = []byte{'n'}

// A record is written when the paged entries have grown by one of these.
const (
	summaryEntries = 32
	summaryBytes   = 1 << 20
)

// Summary is what a session knows of its record.
type Summary struct {
	// SharesBodies is set if an entry of the session may share its body.
	SharesBodies bool

	from, through uint64 // the range of the record; 0 if there is none
	stored        session.Size
}

// Update returns the Op, if any, that follows a change of the paged entries. The store must have
// exactly these entries in their range.
func (s *Summary) Update(space string, paged *session.Paged) []kv.Op {
	if paged.From > s.from {
		s.stored = session.Size{}
	}
	if paged.Len < s.stored.Len+summaryEntries && paged.Bytes < s.stored.Bytes+summaryBytes {
		return nil
	}
	s.from = paged.From
	s.through = paged.Through
	s.stored = paged.Size
	value := record.AppendPaged(codec.AppendBool(record.New(), s.SharesBodies), paged)
	return []kv.Op{{Space: space, Key: SummaryKey, Value: value}}
}

// Covers reports whether the record describes an entry.
func (s *Summary) Covers(seq uint64) bool { return s.from <= seq && seq <= s.through }

// Delete returns the Op that deletes the record.
func (s *Summary) Delete(space string) kv.Op {
	*s = Summary{SharesBodies: s.SharesBodies}
	return kv.Op{Space: space, Key: SummaryKey}
}

// Read reads the record, and returns the entries that it describes.
func (s *Summary) Read(r *codec.Reader) *session.Paged {
	s.SharesBodies = r.Bool()
	paged := record.ReadPaged(r)
	s.from = paged.From
	s.through = paged.Through
	s.stored = paged.Size
	return &paged
}

// ScanAround is Scan for the Space of a session, without the entries that *skip describes. fn may
// set it.
func ScanAround(ctx context.Context, store kv.Storage, space string, skip **session.Paged,
	fn func(key, value []byte) error,
) error {
	var next []byte
	err := store.Scan(ctx, space, nil, func(key, value []byte) error {
		if p := *skip; p != nil {
			next = Skip(key, p.From, p.Through)
			if next != nil {
				return errEnough
			}
		}
		return fn(key, value)
	})
	if errors.Is(err, errEnough) {
		return store.Scan(ctx, space, next, fn)
	}
	return err
}

// Uncounted are the entries of a session that the start has not read, so that Bodies does not know
// of them yet. The lock of the session guards it.
type Uncounted struct {
	From, Through uint64
	ended         map[uint64]struct{} // those that Count must leave out
}

// end notes that an entry has ended, and reports whether it was not counted yet. u may be nil.
func (u *Uncounted) end(seq uint64) bool {
	if u == nil || seq < u.From || seq > u.Through {
		return false
	}
	if u.ended == nil {
		u.ended = make(map[uint64]struct{})
	}
	u.ended[seq] = struct{}{}
	return true
}

// Reference is an entry that shares the body of a message.
type Reference struct {
	seq uint64
	id  session.ID
}

// ReadReferences returns the references of some entries from a number on, and the number through
// which it has read.
func ReadReferences(ctx context.Context, store kv.Storage, space string, from, through uint64,
) (list []Reference, last uint64, err error) {
	last = through
	end := EntryKey(through + 1)
	err = store.Scan(ctx, space, EntryKey(from), func(key, value []byte) error {
		if bytes.Compare(key, end) >= 0 {
			return errEnough
		}
		e, _, err := ReadEntry(value)
		if err != nil || !e.SharesBody {
			return err
		}
		list = append(list, Reference{e.Seq, e.Msg.ID})
		if len(list) == maxStep {
			last = e.Seq
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return list, last, err
}

// Count counts the result of ReadReferences. The caller holds the lock of the session.
func (b *Bodies) Count(u *Uncounted, list []Reference, last uint64) {
	for _, r := range list {
		if _, ended := u.ended[r.seq]; !ended {
			b.Restore(r.id)
		}
	}
	u.From = last + 1
	if u.From > u.Through {
		u.ended = nil
	}
}
