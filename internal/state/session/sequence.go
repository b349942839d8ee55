package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// This file keeps the order of a publisher's messages when one of them is refused.
//
// A publisher has many messages in flight at once. If a node refuses one of them, because the
// shared store fails, the publisher sends it again. If a subscriber had got a later one meanwhile,
// the order would be wrong [MQTT-4.6.0-5].
//
// So the messages of a connection form a publish sequence, and each message names its sequence. A
// refusal fails the sequence, and persistent sessions get no further message of a failed sequence.
// When the publisher's node learns of that, it waits until all messages of the connection are
// answered, and then starts a new sequence. A new connection starts one too. If its client repeats
// a QoS 2 message that is still in flight in an earlier sequence, later messages wait until that
// one is answered.

// SequenceID identifies a publish sequence: it is the SequenceID of its first message. An
// SequenceID with the Number 0 stands for no sequence, and never fails.
type SequenceID = ID

// SequenceMark is a position in the order in which a node has learned of failed sequences.
type SequenceMark uint64

const (
	// SequenceRetention is how long a node remembers a failed sequence. That is longer than a
	// message can be in flight between two nodes.
	SequenceRetention = time.Minute
	// limit is the number of sequences above which the oldest is forgotten early.
	limit = 1 << 16
)

// FailedSequences is the set of failed sequences of which a node knows. The zero value is ready for
// use, by any goroutine.
type FailedSequences struct {
	some atomic.Bool // to skip the lock when there are none

	mu    sync.Mutex
	marks map[SequenceID]SequenceMark
	list  []failedSequence // the oldest first
	last  SequenceMark

	turn chan struct{} // has an element while Tell runs
	told SequenceMark  // guarded by turn
}

type failedSequence struct {
	id SequenceID
	at time.Time
}

// Add records that a sequence has failed.
func (f *FailedSequences) Add(id SequenceID) {
	if id.Number == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.marks[id] != 0 {
		return
	}
	if f.marks == nil {
		f.marks = make(map[SequenceID]SequenceMark)
	}
	f.last++
	f.marks[id] = f.last
	f.list = append(f.list, failedSequence{id, time.Now()})
	f.some.Store(true)
	f.forget()
}

// forget removes the sequences that are too old or too many. The caller holds f.mu.
func (f *FailedSequences) forget() {
	for len(f.list) > limit || (len(f.list) > 0 && time.Since(f.list[0].at) > SequenceRetention) {
		delete(f.marks, f.list[0].id)
		f.list = f.list[1:]
	}
	if len(f.list) == 0 {
		f.marks, f.list = nil, nil
		f.some.Store(false)
	}
}

// Has reports whether a sequence has failed.
func (f *FailedSequences) Has(id SequenceID) bool {
	return f.some.Load() && f.HadAt(id, ^SequenceMark(0))
}

// HadAt reports whether a sequence had already failed at a SequenceMark.
func (f *FailedSequences) HadAt(id SequenceID, m SequenceMark) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget()
	at := f.marks[id]
	return at != 0 && at <= m
}

// Now returns the present SequenceMark.
func (f *FailedSequences) Now() SequenceMark {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last
}

// Tell returns when send has succeeded for all sequences that have failed so far, in this call or
// in another one. Calls take turns, because thousands of sessions may move at the same time.
func (f *FailedSequences) Tell(ctx context.Context, send func([]SequenceID) error) error {
	f.mu.Lock()
	if f.turn == nil {
		f.turn = make(chan struct{}, 1)
	}
	needed := f.last
	f.mu.Unlock()
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if f.told >= needed {
		return nil
	}
	ids, through := f.untold()
	if len(ids) > 0 {
		if err := send(ids); err != nil {
			return err
		}
	}
	f.told = through
	return nil
}

// untold returns the sequences that Tell has not sent, and the present SequenceMark. The caller has
// the turn.
func (f *FailedSequences) untold() (ids []SequenceID, through SequenceMark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget()
	for _, e := range f.list[max(0, len(f.list)-int(f.last-f.told)):] {
		ids = append(ids, e.id)
	}
	return ids, f.last
}
