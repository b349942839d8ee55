package migrate

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// This file converts the messages for many sessions that release 0.8 has stored.
//
// Its single broker stored the entry for a broadcast once, among the bodies, under an ID with the
// Origin 0. A session had lists of references to such entries, each under the key "b" + the number
// of its first entry. Broadcasts replaces the lists by ordinary entries.

const (
	listKind    = 'b'
	listVersion = 5
	listSpan    = 256 // no list has more references
)

// A list has runs of equal steps. A run starts with the step between the numbers of the broadcasts,
// above these bits. Each bit says that further numbers follow.
const (
	hasCount = 1 << iota // otherwise the step is taken once
	hasRest              // the step between the entries, and the Subscription Identifier
	runBits  = iota
)

var errEnough = errors.New("the scan has passed the keys that it looks for")

// sharedEntry is the entry for a broadcast, with the size of the body that it shares.
type sharedEntry struct {
	session.Entry
	body int
}

// Broadcasts converts the store of a single broker, before anything else uses it. Each session
// is converted within one commit, so that the next call continues after a crash.
func Broadcasts(ctx context.Context, store kv.Storage) error {
	shared, deletions, err := readSharedEntries(ctx, store)
	if err != nil || len(shared) == 0 {
		return err
	}
	var spaces []string
	err = store.Scan(ctx, kv.SpaceSessions, nil, func(id, _ []byte) error {
		spaces = append(spaces, kv.SessionPrefix+string(id))
		return nil
	})
	if err != nil {
		return err
	}
	const opsAtOnce = 16384
	var ops []kv.Op
	for i, space := range spaces {
		ops, err = appendConversion(ctx, ops, store, space, shared)
		if err == nil && (len(ops) >= opsAtOnce || len(ops) > 0 && i == len(spaces)-1) {
			err = store.Commit(ctx, ops)
			ops = nil
		}
		if err != nil {
			return fmt.Errorf("convert the messages for many sessions, which needs space for an entry "+
				"in each queue: space %q: %w", space, err)
		}
	}
	return store.Commit(ctx, deletions)
}

// readSharedEntries returns the entries by their numbers, and the Ops that delete them.
func readSharedEntries(ctx context.Context, store kv.Storage,
) (shared map[uint64]sharedEntry, deletions []kv.Op, err error) {
	shared = make(map[uint64]sharedEntry)
	err = store.Scan(ctx, kv.SpaceBodies, nil, func(key, value []byte) error {
		if len(key) != 16 || binary.BigEndian.Uint64(key) != 0 {
			return errEnough
		}
		e, body, err := sessionkv.ReadEntry(bytes.Clone(value))
		shared[binary.BigEndian.Uint64(key[8:])] = sharedEntry{e, body}
		deletions = append(deletions, kv.Op{Space: kv.SpaceBodies, Key: bytes.Clone(key)})
		return err
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return shared, deletions, err
}

// appendConversion appends the Ops that convert the lists of one session. A broadcast is missing
// only if a crash has kept a part of a commit to several shards.
func appendConversion(ctx context.Context, ops []kv.Op, store kv.Storage, space string,
	shared map[uint64]sharedEntry,
) ([]kv.Op, error) {
	err := store.Scan(ctx, space, []byte{listKind}, func(key, value []byte) error {
		if len(key) != 9 || key[0] != listKind {
			return errEnough
		}
		ops = append(ops, kv.Op{Space: space, Key: bytes.Clone(key)})
		return eachReference(key, value, func(seq, number uint64, subID uint32) {
			e, found := shared[number]
			if !found {
				return
			}
			e.Seq = seq
			if subID != 0 {
				e.SubIDs = []uint32{subID}
			}
			ops = append(ops, sessionkv.SharingEntryOp(space, &e.Entry, e.body))
		})
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return ops, err
}

// eachReference calls fn for the references in the record of a list.
func eachReference(key, value []byte, fn func(seq, number uint64, subID uint32)) error {
	r := codec.NewReader(value)
	if r.Byte() != listVersion {
		r.Fail()
	}
	seq := binary.BigEndian.Uint64(key[1:]) - 1
	var number uint64
	var subID uint32
	for r.Err() == nil && r.More() {
		unsigned := r.Uint()
		head := int64(unsigned>>1) ^ -int64(unsigned&1) // the sign is the lowest bit
		count, seqs := uint64(1), uint64(1)
		if head&hasCount != 0 {
			count = r.Uint()
		}
		if head&hasRest != 0 {
			seqs = r.Uint()
			subID = r.Uint32()
		}
		if min(seqs, count) == 0 || max(seqs, count) > listSpan {
			r.Fail()
		}
		for ; count > 0 && r.Err() == nil; count-- {
			seq += seqs
			number += uint64(head >> runBits)
			fn(seq, number, subID)
		}
	}
	return r.Err()
}
