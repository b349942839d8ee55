package sequence

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/state/session"
)

// ID identifies a publish sequence: it is the ID of its first message. An ID with the Number 0
// stands for no sequence, and never fails.
type ID = session.ID

// Mark is a position in the order in which a node has learned of failed sequences.
type Mark uint64

const (
	// Retention is how long a node remembers a failed sequence. That is longer than a message can
	// be in flight between two nodes.
	Retention = time.Minute
	// limit is the number of sequences above which the oldest is forgotten early.
	limit = 1 << 16
)

// Failed is the set of failed sequences of which a node knows. The zero value is ready for use, by
// any goroutine.
type Failed struct {
	some atomic.Bool // to skip the lock when there are none

	mu    sync.Mutex
	marks map[ID]Mark
	list  []entry // the oldest first
	last  Mark

	turn chan struct{} // has an element while Tell runs
	told Mark          // guarded by turn
}

type entry struct {
	id ID
	at time.Time
}

// Add records that a sequence has failed.
func (f *Failed) Add(id ID) {
	if id.Number == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.marks[id] != 0 {
		return
	}
	if f.marks == nil {
		f.marks = make(map[ID]Mark)
	}
	f.last++
	f.marks[id] = f.last
	f.list = append(f.list, entry{id, time.Now()})
	f.some.Store(true)
	f.forget()
}

// forget removes the sequences that are too old or too many. The caller holds f.mu.
func (f *Failed) forget() {
	for len(f.list) > limit || (len(f.list) > 0 && time.Since(f.list[0].at) > Retention) {
		delete(f.marks, f.list[0].id)
		f.list = f.list[1:]
	}
	if len(f.list) == 0 {
		f.marks, f.list = nil, nil
		f.some.Store(false)
	}
}

// Has reports whether a sequence has failed.
func (f *Failed) Has(id ID) bool { return f.some.Load() && f.HadAt(id, ^Mark(0)) }

// HadAt reports whether a sequence had already failed at a Mark.
func (f *Failed) HadAt(id ID, m Mark) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget()
	at := f.marks[id]
	return at != 0 && at <= m
}

// Now returns the present Mark.
func (f *Failed) Now() Mark {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.last
}

// Tell returns when send has succeeded for all sequences that have failed so far, in this call or
// in another one. Calls take turns, because thousands of sessions may move at the same time.
func (f *Failed) Tell(ctx context.Context, send func([]ID) error) error {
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

// untold returns the sequences that Tell has not sent, and the present Mark. The caller has the
// turn.
func (f *Failed) untold() (ids []ID, through Mark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget()
	for _, e := range f.list[max(0, len(f.list)-int(f.last-f.told)):] {
		ids = append(ids, e.id)
	}
	return ids, f.last
}
