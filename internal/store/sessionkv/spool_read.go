package sessionkv

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

var errEnough = errors.New("enough entries")

// Page says which unsent entries of a session to read.
type Page struct {
	ClientID      string
	Space         string
	From, Through uint64
	Limit         session.Size // the page ends with the entry that reaches one of these; 0 for none
	InDoubt       uint64       // see InDoubtKey
	GroupInDoubt  uint64       // takes its place for lockable entries
}

// IsFull reports whether a page ends after so many entries, with this cost.
func (p *Page) IsFull(entries, cost int) bool {
	return p.Limit.Len > 0 && (entries >= p.Limit.Len || cost >= p.Limit.Bytes)
}

// ReadPage returns the entries of a page with their bodies, and the number through which it has
// read. It leaves out an entry whose body is missing.
func ReadPage(ctx context.Context, store kv.Storage, p Page,
) (entries []session.Entry, through uint64, err error) {
	through = p.Through
	size := 0
	err = store.Scan(ctx, p.Space, entryKey(p.From), func(key, value []byte) error {
		if len(key) != 9 || key[0] != 'q' || binary.BigEndian.Uint64(key[1:]) > p.Through {
			return errEnough
		}
		e, missing, err := ReadEntry(bytes.Clone(value))
		if err != nil {
			return fmt.Errorf("space %q, key %x: %w", p.Space, key, err)
		}
		inDoubt := p.InDoubt
		if e.IsLockable() {
			inDoubt = p.GroupInDoubt
		}
		e.PossiblyDelivered = e.PossiblyDelivered || e.Seq <= inDoubt
		entries = append(entries, e)
		size = size + e.Msg.Cost() + missing
		if p.IsFull(len(entries), size) {
			through = e.Seq
			return errEnough
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) {
		return nil, 0, err
	}
	entries, err = ReadBodies(ctx, store, entries)
	return entries, through, err
}

// ReadBodies gives the entries that share a body their payloads, and removes those whose body is
// missing.
func ReadBodies(ctx context.Context, store kv.Storage, entries []session.Entry,
) ([]session.Entry, error) {
	for i := range entries {
		e := &entries[i]
		if !e.SharesBody {
			continue
		}
		var err error
		e.Msg.Payload, err = get(ctx, store, kv.SpaceBodies, bodyKey(e.Msg.ID))
		if err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(entries, func(e session.Entry) bool {
		return e.SharesBody && len(e.Msg.Payload) == 0
	}), nil
}

// get returns a copy of a value, nil if there is none.
func get(ctx context.Context, store kv.Storage, space string, want []byte,
) (found []byte, err error) {
	err = store.Scan(ctx, space, want, func(key, value []byte) error {
		if bytes.Equal(key, want) {
			found = bytes.Clone(value)
		}
		return errEnough
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return found, err
}
