package inproc

import "time"

// maxBatchBytes limits a batch of several messages, because other traffic waits behind a batch that
// goes to another node.
const maxBatchBytes = 4 << 20

// lanes sorts the messages of a Dispatcher by key, and forms the batches. A key is in at most one
// batch at a time, from take until release. That keeps the order for each key, whichever node gets
// the batch, and however often the batch fails. Only one goroutine may use lanes.
type lanes struct {
	opts *HandlerOptions
	// unordered lets batches of the same key run at the same time.
	unordered bool

	byKey map[string]*lane // those that are busy or have messages
	ready chain[lane, *lane]

	available      int // the messages of the ready lanes
	waiting, bytes int // the messages of all lanes
}

// lane has the messages of one key that are in no batch yet. It is ready if it has some, and is not
// busy.
type lane struct {
	link[lane]

	key      string
	messages chain[Item, *Item]
	since    time.Time // when the oldest message came, or earlier; zero without a BatchWait
	busy     bool
}

// batch has the messages for one call.
type batch struct {
	items []*Item
	lanes chain[lane, *lane] // which the batch keeps busy
}

func newLanes(opts *HandlerOptions, spread bool) *lanes {
	unordered := spread && opts.Key == NoKey
	return &lanes{opts: opts, unordered: unordered, byKey: make(map[string]*lane)}
}

// hasRoom reports whether another message is of use. Without keys, only the next batch is.
func (ls *lanes) hasRoom() bool {
	switch {
	case ls.bytes >= WindowBytes:
		return false
	case ls.opts.Key == NoKey:
		return ls.waiting < ls.opts.BatchSize && (ls.opts.BatchSize > 1 || len(ls.byKey) == 0)
	}
	return ls.waiting < ls.opts.Window()
}

func (ls *lanes) keyOf(it *Item) string {
	switch ls.opts.Key {
	case ByTopic:
		return it.Message.TopicName
	case ByPublisher:
		return it.Message.Publisher
	}
	return ""
}

func (ls *lanes) add(it *Item) {
	key := ls.keyOf(it)
	l := ls.byKey[key]
	if l == nil {
		l = &lane{key: key}
		ls.byKey[key] = l
	}
	if l.messages.len == 0 && ls.opts.BatchWait > 0 {
		l.since = time.Now()
	}
	l.messages.push(it)
	ls.waiting++
	ls.bytes += it.size()
	if l.busy {
		return
	}
	ls.available++
	if l.messages.len == 1 {
		ls.ready.push(l)
	}
}

// nextBatchIn returns how long the next batch may still wait for more messages. ok is false if no
// lane is ready.
func (ls *lanes) nextBatchIn() (wait time.Duration, ok bool) {
	if ls.available == 0 {
		return 0, false
	}
	if ls.lacking() <= 0 || ls.bytes >= maxBatchBytes || ls.opts.BatchWait == 0 || !ls.hasRoom() {
		return 0, true
	}
	return ls.opts.BatchWait - time.Since(ls.ready.first.since), true
}

// lacking returns how many more messages would fill the next batch.
func (ls *lanes) lacking() int { return ls.opts.BatchSize - ls.available }

// take returns the next batch. A lane must be ready.
func (ls *lanes) take() *batch {
	b := &batch{items: make([]*Item, 0, min(ls.available, ls.opts.BatchSize))}
	bytes := 0
	fits := func(it *Item) bool {
		return len(b.items) == 0 || len(b.items) < ls.opts.BatchSize &&
			bytes+it.size() <= maxBatchBytes && !it.unwanted && !b.items[0].unwanted
	}
	for ls.ready.len > 0 && fits(ls.ready.first.messages.first) {
		l := ls.ready.pop()
		ls.available -= l.messages.len
		for l.messages.len > 0 && fits(l.messages.first) {
			it := l.messages.pop()
			b.items = append(b.items, it)
			bytes += it.size()
		}
		l.busy = true
		b.lanes.push(l)
	}
	ls.waiting -= len(b.items)
	ls.bytes -= bytes
	if ls.unordered {
		ls.release(b)
	}
	return b
}

// release lets the next messages with the keys of a batch go.
func (ls *lanes) release(b *batch) {
	for b.lanes.len > 0 {
		l := b.lanes.pop()
		l.busy = false
		if l.messages.len == 0 {
			delete(ls.byKey, l.key)
			continue
		}
		ls.available += l.messages.len
		ls.ready.push(l)
	}
}
