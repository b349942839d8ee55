package delayed

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

const (
	// One Put has up to putLen records and putBytes. Both are below the limits of a table.
	putLen   = 5000
	putBytes = 2 << 20
	// maxUnwritten is the size of the writes above which publishers wait.
	maxUnwritten = 8 << 20
	// putTimeout limits the wait for a store that takes nothing.
	putTimeout = time.Minute
	// longestGather limits the wait for further writes between two calls of Put.
	longestGather = 5 * time.Millisecond
)

// write is a message to store, or a cancellation if its record has no value.
type write struct {
	record shoal.Record
	tenant string // for which the message counts; "" for none
	done   func(error)
}

// size includes about what the write itself takes.
func (w *write) size() int64 { return int64(len(w.record.Value)) + 128 }

// writer stores the messages of this node's publishers in the order of their arrival. All that
// arrive during one Put share the next one. Its goroutine runs while there are writes, even after
// Run has returned, because clients publish until the broker has stopped.
type writer struct {
	mu      sync.Mutex
	queue   []write // the first ones are being written
	bytes   int64   // the size of queue
	removed int     // how many writes have left queue
	tenants usage   // of the messages in queue
	// progress is closed when a Put has returned. It is nil while the goroutine does not run.
	progress chan struct{}
	// gathered is closed when queue has the length expected. It is nil unless the goroutine waits
	// for that.
	gathered chan struct{}
	expected int
}

// enqueue adds a write as soon as there is space, and then calls accepted for its function done.
func (p *Publisher) enqueue(ctx context.Context, next write, accepted func() func(error)) error {
	for {
		progress, err := p.tryEnqueue(next, accepted)
		if progress == nil {
			return err
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryEnqueue returns a channel if the write has to wait for earlier ones. Near the limits it always
// does, because those may replace or cancel messages, and only the table knows that.
func (p *Publisher) tryEnqueue(next write, accepted func() func(error)) (<-chan struct{}, error) {
	w, r := &p.writer, next.record
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := p.checkTenant(&next); err != nil {
		if w.tenants[next.tenant].messages > 0 {
			return w.progress, nil
		}
		return nil, err
	}
	n, bytes := scheduleOf(p).totalsWithout(r.Key)
	full := r.Value != nil && (n+len(w.queue) >= p.cfg.MaxMessages || p.memory.InReserve() ||
		bytes+w.bytes+int64(len(r.Value)) > p.cfg.MaxBytes)
	switch {
	case len(w.queue) > 0 && (full || w.bytes > p.buffer(maxUnwritten)):
		return w.progress, nil
	case full:
		return nil, refusal(packets.QuotaExceeded, "%d delayed messages with %d bytes wait, and there "+
			"is no space for more", n, bytes)
	}
	next.done = accepted()
	w.tenants.add(next.tenant, 1, int64(len(r.Value)))
	w.queue = append(w.queue, next)
	w.bytes += next.size()
	if w.gathered != nil && len(w.queue) == w.expected {
		close(w.gathered)
	}
	if w.progress == nil {
		w.progress = make(chan struct{})
		go p.writeAll()
	}
	return nil, nil
}

// flush waits until the writes that are queued now have their results.
func (w *writer) flush(ctx context.Context) error {
	w.mu.Lock()
	last := w.removed + len(w.queue)
	for w.removed < last {
		progress := w.progress
		w.mu.Unlock()
		select {
		case <-progress:
		case <-ctx.Done():
			return ctx.Err()
		}
		w.mu.Lock()
	}
	w.mu.Unlock()
	return nil
}

// buffer returns the usual size of a buffer, or less if the broker has little memory. Messages are
// copied several times on their way into the table and out of it.
func (p *Publisher) buffer(usual int64) int64 {
	const share = 128
	if limit := p.memory.Limit(); limit > 0 {
		return min(usual, limit/share)
	}
	return usual
}

// writeAll writes until the queue is empty. A publisher with a window of messages sends a further
// one for each acknowledgement. writeAll waits a moment for these, because the window would
// otherwise stay split into two batches, and take twice as long.
func (p *Publisher) writeAll() {
	for batch := p.writer.next(); len(batch) > 0; batch = p.writer.next() {
		began := time.Now()
		results := p.writeBatch(batch)
		gather := time.NewTimer(min(time.Since(began)/2, longestGather))
		gathered := p.writer.remove(len(batch))
		for i, w := range batch {
			w.done(results[i])
		}
		select {
		case <-gathered:
		case <-gather.C:
		}
	}
}

// next returns the first writes, as many as fit into a Put. If there are none, the goroutine must
// end.
func (w *writer) next() []write {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gathered = nil
	if len(w.queue) == 0 {
		w.queue, w.progress = nil, nil
	}
	n := 0
	for size := int64(0); n < min(len(w.queue), putLen) && size < putBytes; n++ {
		size += w.queue[n].size()
	}
	return slices.Clone(w.queue[:n])
}

// remove removes the first n writes. Its result is closed when as many have been added.
func (w *writer) remove(n int) (gathered <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gathered = make(chan struct{})
	w.expected = len(w.queue)
	for i := range n {
		w.bytes -= w.queue[i].size()
		w.tenants.add(w.queue[i].tenant, -1, -int64(len(w.queue[i].record.Value)))
	}
	w.queue = slices.Delete(w.queue, 0, n)
	w.removed += n
	close(w.progress)
	w.progress = make(chan struct{})
	return w.gathered
}

// writeBatch returns the result of each write. If there is no space for all of them, it writes each
// half by itself, so that cancellations and replacements still succeed.
func (p *Publisher) writeBatch(batch []write) []error {
	err := p.put(batch)
	if len(batch) == 1 || shoal.ReasonCodeOf(err, packets.Success) != packets.QuotaExceeded {
		return slices.Repeat([]error{err}, len(batch))
	}
	first := p.writeBatch(batch[:len(batch)/2])
	return append(first, p.writeBatch(batch[len(batch)/2:])...)
}

// put writes the last record for each key.
func (p *Publisher) put(batch []write) error {
	records := make([]shoal.Record, 0, len(batch))
	seen := make(map[string]bool, len(batch))
	for _, w := range slices.Backward(batch) {
		if !seen[w.record.Key] {
			seen[w.record.Key] = true
			records = append(records, w.record)
		}
	}
	slices.Reverse(records)
	ctx, cancel := context.WithTimeout(context.Background(), putTimeout)
	defer cancel()
	_, err := p.table.Put(ctx, records...)
	return err
}
