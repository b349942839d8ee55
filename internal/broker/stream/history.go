package stream

import (
	"context"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// history is the queue of one session of a stream, for as long as that is on this node. Any
// goroutine may read it.
type history struct {
	b      *engine.Broker
	s      *engine.Session
	id     string // the ClientID, and the topic of the stream's own records
	limits Limits

	stored atomic.Uint64 // the entries up to this position are stored, and may be read
	// trimmed is raised before entries are removed, since they do not leave the queue in order.
	trimmed  atomic.Uint64
	oldestAt atomic.Int64 // when the oldest message has arrived, or 0; for the metrics
	readAt   atomic.Int64 // when the last page was read, in steady time
	syncing  turn         // of the reader that raises stored for all
	index    index

	mu sync.Mutex
	// recent has all entries of the range recentSpan, so that readers who follow the stream share
	// one read of the store. Its elements never change.
	recent     []Message
	recentSpan span
	recentCost int
}

// span is the positions from one through another.
type span struct{ from, through uint64 }

func (s span) len() uint64 { return s.through + 1 - min(s.from, s.through+1) }

// turn lets one goroutine at a time do a job that waits for the store.
type turn chan struct{}

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t turn) end() { <-t }

func newHistory(b *engine.Broker, s *engine.Session, limits Limits) *history {
	h := &history{b: b, s: s, id: s.ClientID(), limits: limits, syncing: make(turn, 1)}
	h.index = index{h: h, turn: make(turn, 1)}
	return h
}

// first returns the position before which all entries are gone.
func (h *history) first() uint64 {
	state, _ := h.s.State()
	return max(state.First, h.trimmed.Load()+1)
}

// isOwn reports whether an entry is a record of the stream itself.
func (h *history) isOwn(m *core.Message) bool { return m.TopicName == h.id }

// oldestAllowed returns the wall time before which a message is too old.
func (h *history) oldestAllowed() int64 {
	if h.limits.Age == 0 {
		return 0
	}
	return h.b.Clock().Wall() - int64(h.limits.Age)
}

// longestWait is how long a request waits for the next message. The reader then asks again, so
// that no request outlives its reader for long.
const longestWait = 5 * time.Second

// read answers a request.
func (h *history) read(ctx context.Context, r *Request) (*Page, error) {
	h.readAt.Store(h.b.Nano())
	last, err := h.lastFor(ctx, r)
	if err != nil {
		return nil, err
	}
	from, known, err := h.locate(ctx, r, last)
	if err != nil {
		return nil, err
	}
	f := filler{
		h: h, r: r, page: Page{Next: from, Last: last}, now: h.b.Nano(), oldest: h.oldestAllowed(),
	}
	if r.Limit > 0 {
		err = f.fill(ctx, known)
	}
	state, _ := h.s.State()
	f.page.Bytes = state.Bytes
	return &f.page, err
}

// lastFor returns the last position that the page for a request may have.
func (h *history) lastFor(ctx context.Context, r *Request) (uint64, error) {
	continues := r.Start.Kind == FromPosition && (r.Follow || r.Through != 0)
	if !continues {
		state, _ := h.s.State()
		return h.awaitStored(ctx, state.Last)
	}
	wanted := max(r.Start.Number, 1)
	if r.Follow && h.stored.Load() < wanted {
		if err := h.awaitEntry(ctx, wanted); err != nil {
			return 0, err
		}
	}
	state, _ := h.s.State()
	last, err := h.awaitStored(ctx, min(max(wanted, r.Through), state.Last))
	if r.Through != 0 {
		last = min(last, r.Through)
	}
	return last, err
}

// awaitEntry returns when the queue has reached a position, or after longestWait.
func (h *history) awaitEntry(ctx context.Context, position uint64) error {
	timer := time.NewTimer(longestWait)
	defer timer.Stop()
	for {
		state, changed := h.s.State()
		if !state.Lives {
			return engine.ErrSessionBusy
		}
		if state.Last+1 != position { // locate refuses a position beyond that
			return nil
		}
		select {
		case <-changed:
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// awaitStored returns history.stored when that has reached a position, which the queue has.
func (h *history) awaitStored(ctx context.Context, position uint64) (uint64, error) {
	if stored := h.stored.Load(); stored >= position {
		return stored, nil
	}
	if err := h.syncing.take(ctx); err != nil {
		return 0, err
	}
	defer h.syncing.end()
	before := h.stored.Load()
	if before >= position {
		return before, nil
	}
	stored, err := h.s.StoredNumber(ctx)
	if err != nil {
		return 0, err
	}
	if added := (span{before + 1, stored}); position == added.from && added.len() <= recentLen {
		h.remember(ctx, added)
	}
	h.stored.Store(stored)
	return stored, nil
}

// history.recent has at most this much.
const (
	recentLen   = 4096
	recentBytes = 2 << 20
)

// remember adds the newest entries to history.recent. It leaves errors to the readers.
func (h *history) remember(ctx context.Context, added span) {
	var list []Message
	cost := 0
	err := h.s.EachMessageIn(ctx, added.from, added.through, func(at uint64, m *core.Message) bool {
		list = append(list, Message{at, m})
		cost += m.Cost()
		return cost <= recentBytes
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil || cost > recentBytes {
		return
	}
	follows := h.recentSpan.from != 0 && h.recentSpan.through+1 == added.from
	if !follows || len(h.recent)+len(list) > recentLen || h.recentCost+cost > recentBytes {
		h.recent = nil
		h.recentSpan.from = added.from
		h.recentCost = 0
	}
	h.recent = append(h.recent, list...)
	h.recentSpan.through = added.through
	h.recentCost += cost
}

// forgetRecent frees history.recent.
func (h *history) forgetRecent() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.recent = nil
	h.recentSpan = span{}
}

// each calls fn for the entries within a span, in order, until it returns false. fn may be called
// with the session's lock held.
func (h *history) each(ctx context.Context, within span, fn func(uint64, *core.Message) bool,
) error {
	h.mu.Lock()
	recent, has := h.recent, h.recentSpan
	h.mu.Unlock()
	if has.from == 0 || within.from < has.from || within.through > has.through {
		return h.s.EachMessageIn(ctx, within.from, within.through, fn)
	}
	at := sort.Search(len(recent), func(i int) bool { return recent[i].Position >= within.from })
	for _, m := range recent[at:] {
		if m.Position > within.through || !fn(m.Position, m.Message) {
			break
		}
	}
	return nil
}

// matches is topics.Match, where the empty filter matches all topics.
func matches(filter, topic string) bool { return filter == "" || topics.Match(filter, topic) }

// filler fills one page.
type filler struct {
	h           *history
	r           *Request
	page        Page
	now, oldest int64
	lastTooOld  uint64 // the position of the last message that was too old, or 0
}

const (
	// sampleLen is how many entries show whether a filter is worth the index. It is if it matches
	// at most one in sparseOneIn.
	sampleLen   = 256
	sparseOneIn = 8
	// mostScanned limits the work for a page that is filled without the index.
	mostScanned = 16 * PageLen
	// mostLookups limits the same for the parts of a history that are looked up.
	mostLookups = 32
)

// fill adds the messages from page.Next on. known has their positions up to page.Last, or is nil.
func (f *filler) fill(ctx context.Context, known []uint64) (err error) {
	p := &f.page
	wanted := p.Next
	p.Next = max(p.Next, f.h.first())
	if known != nil {
		err = f.readAt(ctx, known, p.Last)
	} else {
		err = f.search(ctx)
	}
	// The oldest messages may have been removed during the read, and need not have gone in order.
	first := max(f.h.first(), f.lastTooOld+1)
	p.Messages = slices.DeleteFunc(p.Messages, func(m Message) bool { return m.Position < first })
	p.Next = max(p.Next, first)
	p.Missed = wanted != 0 && wanted < first && f.r.Start.Kind == FromPosition
	return err
}

// search reads the entries one after another if many of them match, and otherwise uses the index.
func (f *filler) search(ctx context.Context) error {
	p := &f.page
	if err := f.scan(ctx, sampleLen); err != nil {
		return err
	}
	isSparse := f.r.Filter != "" && len(p.Messages) <= sampleLen/sparseOneIn
	if !isSparse || (span{p.Next, p.Last}).len() <= recentLen {
		return f.scan(ctx, mostScanned)
	}
	for i := 0; i < mostLookups && !f.isDone(); i++ {
		positions, within, err := f.h.index.find(ctx, f.r.Filter, p.Next, p.Last)
		if err != nil {
			return err
		}
		at, _ := slices.BinarySearch(positions, p.Next)
		if err := f.readAt(ctx, positions[at:], within.through); err != nil {
			return err
		}
	}
	return nil
}

func (f *filler) isFull() bool {
	return len(f.page.Messages) >= f.r.Limit || f.page.cost >= pageBytes
}

func (f *filler) isDone() bool { return f.isFull() || f.page.Next > f.page.Last }

// scan reads up to n positions.
func (f *filler) scan(ctx context.Context, n uint64) error {
	if f.isDone() {
		return nil
	}
	within := span{f.page.Next, min(f.page.Last, f.page.Next+n-1)}
	err := f.h.each(ctx, within, f.add)
	if !f.isFull() {
		f.page.Next = within.through + 1
	}
	return err
}

// readAt reads the entries at some positions. No other one matches up to the position through.
func (f *filler) readAt(ctx context.Context, positions []uint64, through uint64) error {
	for _, at := range positions {
		if f.isFull() {
			return nil
		}
		if err := f.h.each(ctx, span{at, at}, f.add); err != nil {
			return err
		}
	}
	f.page.Next = through + 1
	return nil
}

// add adds an entry if the reader may get it, and reports whether the page has room for more.
func (f *filler) add(position uint64, m *core.Message) bool {
	f.page.Next = position + 1
	switch {
	case f.h.isOwn(m), m.Expired(f.now): // [MQTT-3.3.2-5]
	case m.ArrivedAt() < f.oldest:
		// One that follows a newer message has only come late, and says nothing about the others.
		if len(f.page.Messages) == 0 {
			f.lastTooOld = position
		}
	case matches(f.r.Filter, m.TopicName):
		f.page.Messages = append(f.page.Messages, Message{position, m})
		f.page.cost += m.Cost()
	}
	return !f.isFull()
}
