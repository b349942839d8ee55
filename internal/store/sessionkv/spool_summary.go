package sessionkv

import (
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

// Summary is what a session knows of its records. It has no pointers.
type Summary struct {
	// SharesBodies is set if an entry of the session may share its body.
	SharesBodies bool
	// HasWill is set if the queue may have a will that is still stored. The start must read that
	// entry, so the record is not updated meanwhile.
	HasWill bool

	from, through uint64 // the range of the record; 0 if there is none
	stored        session.Size
}

// Code writes or reads the Summary for a record in the same process. The encoding is no format.
func (s *Summary) Code(c *codec.Coder) {
	c.Flags(&s.SharesBodies, &s.HasWill)
	codec.Numbers(c, &s.from, &s.through)
	codec.Numbers(c, &s.stored.Len, &s.stored.Bytes)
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
	s.from, s.through = 0, 0
	s.stored = session.Size{}
	return kv.Op{Space: space, Key: SummaryKey}
}

// DeleteSpace returns the Op that deletes all records of a session.
func (s *Summary) DeleteSpace(space string) kv.Op {
	*s = Summary{SharesBodies: s.SharesBodies, HasWill: s.HasWill}
	return kv.Op{Space: space}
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
