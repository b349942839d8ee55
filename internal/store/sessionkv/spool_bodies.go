package sessionkv

import (
	"bytes"
	"context"
	"encoding/binary"
	"sync"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// ShareFrom is the size from which a body is worth a record of its own.
const ShareFrom = 256

// Bodies counts the entries that share each body. Its methods may be called concurrently, and with
// the lock of a session held.
type Bodies struct {
	write func(...kv.Op)

	mu sync.Mutex // held while a change is written, so that the changes keep their order
	// blocks has the counts of consecutive IDs together, which needs a fifth of the memory.
	blocks map[session.ID]*block
	// uncounted has the Uncounted entries by Space. From the first of them until Sweep it is not
	// nil, and no body is deleted.
	uncounted map[string]*Uncounted
}

type block [16]uint32

// isWritten is set in a count once this process has written the body. A count alone does not show
// that the store has the body, since a crash may have kept an entry whose body was deleted.
const isWritten = 1 << 31

// NewBodies returns Bodies that passes its changes to write, which must not block.
func NewBodies(write func(...kv.Op)) *Bodies {
	return &Bodies{write: write, blocks: make(map[session.ID]*block)}
}

func blockOf(id session.ID) (first session.ID, index uint64) {
	index = id.Number % uint64(len(block{}))
	return session.ID{Origin: id.Origin, Number: id.Number - index}, index
}

// add changes a count, and returns it. The caller holds b.mu.
func (b *Bodies) add(id session.ID, n int32) uint32 {
	first, i := blockOf(id)
	counts := b.blocks[first]
	if counts == nil {
		counts = new(block)
		b.blocks[first] = counts
	}
	counts[i] += uint32(n)
	if counts[i] == isWritten {
		counts[i] = 0
	}
	if *counts == (block{}) {
		delete(b.blocks, first)
	}
	return counts[i]
}

// BodyOp returns the Op that stores the body of a message.
func BodyOp(m *session.Message) kv.Op {
	return kv.Op{Space: kv.SpaceBodies, Key: bodyKey(m.ID), Value: m.Payload}
}

// Acquire counts an entry that is about to be written, and writes the body for the first one.
func (b *Bodies) Acquire(m *session.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.add(m.ID, 1)&isWritten == 0 {
		first, i := blockOf(m.ID)
		b.blocks[first][i] |= isWritten
		b.write(BodyOp(m))
	}
}

// Release counts an entry that has ended, and deletes the body after the last one.
func (b *Bodies) Release(space string, e *session.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	id := e.Msg.ID
	if b.uncounted[space].end(e.Seq) { // it must not take the count of another entry with it
		b.add(id, 1)
	}
	if b.add(id, -1) == 0 && b.uncounted == nil {
		b.write(kv.Op{Space: kv.SpaceBodies, Key: bodyKey(id)})
	}
}

// Restore counts an entry that the store has at the start.
func (b *Bodies) Restore(id session.ID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.add(id, 1)
}

// Sweep deletes the bodies without entries. It is called when all entries are counted. flush
// returns when the store has all changes so far.
func (b *Bodies) Sweep(ctx context.Context, store kv.Storage,
	flush func(context.Context) error,
) error {
	b.mu.Lock()
	b.uncounted = nil
	b.mu.Unlock()
	if err := flush(ctx); err != nil {
		return err
	}
	return store.Scan(ctx, kv.SpaceBodies, nil, func(key, _ []byte) error {
		if len(key) != 16 {
			return nil
		}
		first, i := blockOf(session.ID{
			Origin: binary.BigEndian.Uint64(key), Number: binary.BigEndian.Uint64(key[8:]),
		})
		b.mu.Lock()
		defer b.mu.Unlock()
		if counts := b.blocks[first]; counts == nil || counts[i] == 0 {
			b.write(kv.Op{Space: kv.SpaceBodies, Key: bytes.Clone(key)})
		}
		return nil
	})
}
