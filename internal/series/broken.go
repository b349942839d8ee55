package series

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/session"
)

// ID identifies a series: it is the ID of its first message. An ID with the Number 0 stands for no
// series, and is never broken.
type ID = session.ID

// Mark is a position in the order in which a node has learned of broken series.
type Mark uint64

const (
	// Retention is how long a node remembers a broken series. That is longer than a message can be on
	// its way between two nodes.
	Retention = time.Minute
	// limit is the number of series above which the oldest is forgotten early.
	limit = 1 << 16
)

// Failed has the broken series of which a node knows. The zero Broken is ready for use, by any
// goroutine.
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

// Add records that a series is broken.
func (b *Failed) Add(id ID) {
	if id.Number == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.marks[id] != 0 {
		return
	}
	if b.marks == nil {
		b.marks = make(map[ID]Mark)
	}
	b.last++
	b.marks[id], b.list = b.last, append(b.list, entry{id, time.Now()})
	b.some.Store(true)
	b.forget()
}

// forget removes the series that are too old or too many. The caller holds b.mu.
func (b *Failed) forget() {
	for len(b.list) > limit || (len(b.list) > 0 && time.Since(b.list[0].at) > Retention) {
		delete(b.marks, b.list[0].id)
		b.list = b.list[1:]
	}
	if len(b.list) == 0 {
		b.marks, b.list = nil, nil
		b.some.Store(false)
	}
}

// Has reports whether a series is broken.
func (b *Failed) Has(id ID) bool { return b.some.Load() && b.HadAt(id, ^Mark(0)) }

// HadAt reports whether a series was already broken at a Mark.
func (b *Failed) HadAt(id ID, m Mark) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.forget()
	at := b.marks[id]
	return at != 0 && at <= m
}

// Now returns the present Mark.
func (b *Failed) Now() Mark {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.last
}

// Tell returns when send has succeeded for all series that are broken now, in this call or in
// another one. Calls take turns, because thousands of sessions may move at the same time.
func (b *Failed) Tell(ctx context.Context, send func([]ID) error) error {
	b.mu.Lock()
	if b.turn == nil {
		b.turn = make(chan struct{}, 1)
	}
	needed := b.last
	b.mu.Unlock()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if b.told >= needed {
		return nil
	}
	ids, through := b.untold()
	if len(ids) > 0 {
		if err := send(ids); err != nil {
			return err
		}
	}
	b.told = through
	return nil
}

// untold returns the series that Tell has not sent, and the present Mark. The caller has the turn.
func (b *Failed) untold() (ids []ID, through Mark) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.forget()
	for _, e := range b.list[max(0, len(b.list)-int(b.last-b.told)):] {
		ids = append(ids, e.id)
	}
	return ids, b.last
}
