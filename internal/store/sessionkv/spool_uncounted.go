package sessionkv

import (
	"bytes"
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Uncounted are the entries of a session that the start has not read, so that Bodies does not know
// of them yet. Bodies.mu guards it.
type Uncounted struct {
	from, through uint64
	ended         map[uint64]struct{} // those that Count must leave out
}

// Uncounted notes a range of entries in a Space that the start does not read.
func (b *Bodies) Uncounted(space string, from, through uint64) *Uncounted {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.uncounted == nil {
		b.uncounted = make(map[string]*Uncounted)
	}
	b.uncounted[space] = &Uncounted{from: from, through: through}
	return b.uncounted[space]
}

// Forget ends the counting in the Space of a session that has ended. The client's next session has
// the same Space, and its entries are counted already.
func (b *Bodies) Forget(space string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.uncounted, space)
}

// end notes that an entry has ended, and reports whether it was not counted yet. u may be nil.
func (u *Uncounted) end(seq uint64) bool {
	if u == nil || seq < u.from || seq > u.through {
		return false
	}
	if u.ended == nil {
		u.ended = make(map[uint64]struct{})
	}
	u.ended[seq] = struct{}{}
	return true
}

// Count reads and counts the Uncounted entries of a Space. After an error, it may be called again.
func (b *Bodies) Count(ctx context.Context, store kv.Storage, space string) error {
	for {
		from, through, found := b.uncountedRange(space)
		if !found {
			return nil
		}
		list, last, err := readReferences(ctx, store, space, from, through)
		if err != nil {
			return err
		}
		b.countReferences(space, list, last)
	}
}

func (b *Bodies) uncountedRange(space string) (from, through uint64, found bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if u := b.uncounted[space]; u != nil {
		return u.from, u.through, true
	}
	return 0, 0, false
}

// reference is an entry that shares the body of a message.
type reference struct {
	seq uint64
	id  session.ID
}

// readReferences returns the references of some entries from a number on, and the number through
// which it has read.
func readReferences(ctx context.Context, store kv.Storage, space string, from, through uint64,
) (list []reference, last uint64, err error) {
	last = through
	end := entryKey(through + 1)
	err = store.Scan(ctx, space, entryKey(from), func(key, value []byte) error {
		if bytes.Compare(key, end) >= 0 {
			return errEnough
		}
		e, _, err := ReadEntry(value)
		if err != nil || !e.SharesBody {
			return err
		}
		list = append(list, reference{e.Seq, e.Msg.ID})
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

// countReferences counts the result of readReferences.
func (b *Bodies) countReferences(space string, list []reference, last uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := b.uncounted[space]
	if u == nil { // the session has ended meanwhile
		return
	}
	for _, r := range list {
		if _, ended := u.ended[r.seq]; !ended {
			b.add(r.id, 1)
		}
	}
	u.from = last + 1
	if u.from > u.through {
		u.ended = nil
		delete(b.uncounted, space)
	}
}
