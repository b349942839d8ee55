package spool

import (
	"context"
	"crypto/sha256"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The entry for a broadcast is the same in the queues of all absent clients, except for its number
// and its Subscription Identifier. So a single broker stores it once, under a number of its own,
// and each session only refers to that number (refs.go). The record lies among the bodies, and
// Bodies counts its references.
//
// The other code need not know of that. Broadcasts.Scan passes an ordinary record for each
// reference (broadcasts_scan.go), and Broadcasts.Commit takes the entries that have ended out of
// their lists (broadcasts_commit.go).

// broadcastID returns the ID under which Bodies has a broadcast. No message with a body has the
// Origin 0.
func broadcastID(number uint64) session.ID { return session.ID{Number: number} }

// Broadcasts is the Storage of a single broker, with the entries that sessions share. Its methods
// may be called concurrently, except for Commit.
type Broadcasts struct {
	kv.Storage
	bodies *Bodies
	// inUse is set once a session has had a list. Until then, reading a page needs no search.
	inUse atomic.Bool
	cache [cachedBroadcasts]atomic.Pointer[broadcast] // by number
	// doubtful is how many of the next Ops a failed Commit may have applied. Only Commit uses it.
	doubtful int

	mu   sync.Mutex // taken after the lock of a session, and before Bodies.mu
	last uint64     // the greatest number in use so far
	// numbers and digests have the broadcasts that were stored since the start, until they end. The
	// ID of a message does not identify one: its entries may differ, and the IDs of wills repeat.
	numbers map[digest]uint64
	digests map[uint64]digest
}

type digest = [sha256.Size]byte

// NewBroadcasts returns the Broadcasts in a store. All changes of sessions must go through its
// Commit. Before the first one, Restore must get all lists of the store. bodies may be nil for a
// caller that only reads.
func NewBroadcasts(store kv.Storage, bodies *Bodies) *Broadcasts {
	return &Broadcasts{
		Storage: store, bodies: bodies,
		numbers: make(map[digest]uint64), digests: make(map[uint64]digest),
	}
}

// IsShareable reports whether a new entry can be stored with Broadcasts.Add.
func IsShareable(e *session.Entry) bool {
	return e.Broadcast && e.Share == "" && len(e.SubIDs) <= 1
}

// Add returns the Op that stores a reference in place of an entry. It writes the broadcast for the
// first session. The caller holds the lock of the session.
func (b *Broadcasts) Add(space string, s *Summary, e *session.Entry) kv.Op {
	shared := *e
	shared.Seq = 0
	shared.SubIDs = nil
	r := ref{seq: e.Seq, number: b.acquire(appendEntry(nil, &shared))}
	if len(e.SubIDs) > 0 {
		r.subID = e.SubIDs[0]
	}
	s.lastRef = e.Seq
	key, value := s.open.add(r)
	return kv.Op{Space: space, Key: key, Value: value}
}

// acquire counts a reference to the broadcast with a record, and returns its number.
func (b *Broadcasts) acquire(value []byte) uint64 {
	sum := sha256.Sum256(value)
	b.mu.Lock()
	defer b.mu.Unlock()
	number, known := b.numbers[sum]
	if !known {
		b.last++
		number = b.last
		b.numbers[sum] = number
		b.digests[number] = sum
		b.inUse.Store(true)
	}
	b.bodies.acquire(broadcastID(number), value)
	return number
}

// release counts references that the store no longer has.
func (b *Broadcasts) release(l *refList) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range l.all {
		if b.bodies.release(broadcastID(r.number)) {
			delete(b.numbers, b.digests[r.number])
			delete(b.digests, r.number)
		}
	}
}

// Restore counts the references of a list that the store has at the start.
func (b *Broadcasts) Restore(s *Summary, key, value []byte) error {
	l, err := readRefList(key, value)
	if err != nil {
		return err
	}
	s.lastRef = l.last.seq
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range l.all {
		b.last = max(b.last, r.number)
		b.bodies.Restore(broadcastID(r.number))
	}
	return nil
}

// Copies returns the Ops that give a session an ordinary entry for each of its references. They
// are for a broker that cannot read the store while it runs, and for a cluster.
func (b *Broadcasts) Copies(ctx context.Context, space string) (ops []kv.Op, err error) {
	lists, _, err := b.readLists(ctx, space, 0, func(refList, int) bool { return true })
	if err != nil {
		return nil, err
	}
	for _, l := range lists {
		ops = append(ops, kv.Op{Space: space, Key: listKey(l.first)})
		for r := range l.all {
			value, err := b.entryFor(ctx, r)
			if err != nil {
				return nil, err
			}
			ops = append(ops, kv.Op{Space: space, Key: EntryKey(r.seq), Value: value})
		}
	}
	return ops, nil
}
