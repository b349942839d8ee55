package presence

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// maxChanges is the number of keys above which changes only notes that any record may have changed.
const maxChanges = 1 << 16

// changes has the keys of the records that one goroutine has yet to look at. Adding never blocks,
// so a goroutine that is slow delays nobody.
type changes struct {
	added chan struct{} // has an element if there may be something to take

	mu   sync.Mutex
	next round
}

// round is what changes.take returns.
type round struct {
	keys []string        // take sorts them, so that neighbours in the table are read together
	all  bool            // any record may have changed
	done []chan struct{} // are closed when the round has been handled
}

// newChanges returns changes whose first round has all records.
func newChanges() *changes {
	c := &changes{added: make(chan struct{}, 1)}
	c.add(nil)
	return c
}

// add adds keys. nil stands for all, as in [shoal.Table.Watch].
func (c *changes) add(keys []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &c.next
	if r.all || keys == nil || len(r.keys)+len(keys) > maxChanges {
		r.all = true
		r.keys = nil
	} else {
		r.keys = append(r.keys, keys...)
	}
	c.wake()
}

func (c *changes) wake() { syncx.Notify(c.added) }

// await waits until there may be something to take. It returns false if ctx has ended.
func (c *changes) await(ctx context.Context) bool {
	select {
	case <-c.added:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// awaitUntil is await, but also returns true at a deadline, unless that is zero.
func (c *changes) awaitUntil(ctx context.Context, deadline time.Time) bool {
	if deadline.IsZero() {
		return c.await(ctx)
	}
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	c.await(limited)
	return ctx.Err() == nil
}

// take removes and returns all that has been added.
func (c *changes) take() round {
	c.mu.Lock()
	r := c.next
	c.next = round{}
	c.mu.Unlock()
	slices.Sort(r.keys)
	r.keys = slices.Compact(r.keys)
	return r
}

// putBack adds the keys of a round again.
func (c *changes) putBack(r round) {
	if r.all {
		c.add(nil)
	} else if len(r.keys) > 0 {
		c.add(r.keys)
	}
}

// flush returns when all that has been added is handled.
func (c *changes) flush(ctx context.Context) error {
	done := make(chan struct{})
	c.mu.Lock()
	c.next.done = append(c.next.done, done)
	c.mu.Unlock()
	c.wake()
	return syncx.Await(ctx, done)
}

const (
	// A page is read or written at once. It ends at pageLen records, or soon after pageBytes.
	pageLen   = 2000
	pageBytes = 2 << 20
	// listLen is the number of records in one call of List, which copies them whatever their size.
	listLen = 50
)

// eachPage calls fn with the records whose keys have a prefix.
func eachPage(ctx context.Context, table *shoal.Table, prefix string,
	fn func([]shoal.Record) error,
) error {
	o := shoal.TableListOptions{Prefix: prefix, Limit: listLen}
	var page []shoal.Record
	size := 0
	for {
		part, err := table.List(ctx, o)
		if err != nil {
			return err
		}
		page = append(page, part...)
		if len(part) < listLen {
			return fn(page)
		}
		for _, r := range part {
			size += len(r.Value)
			o.After = r.Key
		}
		if len(page) < pageLen && size < pageBytes {
			continue
		}
		if err := fn(page); err != nil {
			return err
		}
		page = nil
		size = 0
	}
}

// getPage returns the records of the first keys, and the other keys.
func getPage(ctx context.Context, table *shoal.Table, keys []string,
) (page []shoal.Record, rest []string, err error) {
	page = make([]shoal.Record, 0, min(len(keys), pageLen))
	for size := 0; len(page) < min(len(keys), pageLen) && size < pageBytes; {
		r, err := table.Get(ctx, keys[len(page)])
		if err != nil {
			return nil, nil, err
		}
		page = append(page, r)
		size += len(r.Value)
	}
	return page, keys[len(page):], nil
}
