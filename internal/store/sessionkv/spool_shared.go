package sessionkv

import (
	"bytes"
	"context"
	"math"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A store that the nodes of a cluster share counts the entries of each body itself, in the same
// step in which it writes them. So a body needs no owner among the nodes, and no failure of a node
// leaves one behind.

// EntryOpWithBody is SpoolEntryOp for such a store. The payload, with which the record ends, is
// Op.Body.
func EntryOpWithBody(space string, e *session.Entry) kv.Op {
	head, m := *e, *e.Msg
	head.Msg = &m
	m.Payload = nil
	op := SpoolEntryOp(space, &head)
	size := len(op.Value) - 1 // the place of the payload's size
	op.Value = codec.AppendUint(op.Value[:size], uint64(len(e.Msg.Payload)))
	op.Body = e.Msg.Payload
	return op
}

// ShareInStore rewrites those entries of a single broker's session that refer to kv.SpaceBodies.
// Unless the store is paged, each of them gets its own body.
func ShareInStore(ctx context.Context, store kv.Storage, isPaged bool, space string) error {
	entryOp := SpoolEntryOp
	if isPaged {
		entryOp = EntryOpWithBody
	}
	page := Page{Space: space, Through: math.MaxUint64}
	page.Limit = session.Size{Len: 256, Bytes: 1 << 20}
	for {
		entries, through, err := ReadPage(ctx, store, page)
		var ops []kv.Op
		for _, e := range entries {
			if e.SharesBody {
				e.SharesBody = false
				ops = append(ops, entryOp(space, &e))
			}
		}
		if len(ops) > 0 {
			err = store.Commit(ctx, ops)
		}
		if err != nil || through == page.Through {
			return err
		}
		page.From = through + 1
	}
}

// Skip returns the key at which a Scan continues that leaves out the entries from one number
// through another. It returns nil if key is not among these.
func Skip(key []byte, from, through uint64) (next []byte) {
	next = entryKey(through + 1)
	if bytes.Compare(key, entryKey(from)) < 0 ||
		bytes.Compare(key, next) >= 0 {
		return nil
	}
	return next
}
