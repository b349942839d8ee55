package stream

import (
	"context"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// history is the queue of one session of a stream, for as long as that is on this node. Any
// goroutine may read it.
type history struct {
	st     *Store
	b      *engine.Broker
	queue  *engine.StreamQueue
	id     string // the ClientID, and the topic of the stream's own records
	stream string
	opened int           // see engine.Opening.Count
	wake   chan struct{} // of its keeper

	numbers  atomic.Pointer[numbering] // nil until the first call of numbering
	opening  turn                      // of whoever replaces numbers
	stored   atomic.Uint64             // the entries up to this number are stored, and may be read
	lost     atomic.Uint64             // the greatest number at which entries were found missing
	oldestAt atomic.Int64              // when the oldest message has arrived, or 0; for the metrics
	readAt   atomic.Int64              // when the last page was read, in steady time
	syncing  turn                      // of the reader that raises stored for all
	index    index

	mu sync.Mutex
	// recent has all entries of the range recentSpan, so that readers who follow the stream share
	// one read of the store. Its elements never change.
	recent     []Message
	recentSpan span
	recentCost int
}

// span is the numbers from one through another.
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

func newHistory(st *Store, id string, q *engine.StreamQueue, opened int) *history {
	h := &history{
		st: st, b: st.b, queue: q, id: id, opened: opened, wake: make(chan struct{}, 1),
		opening: make(turn, 1), syncing: make(turn, 1),
	}
	h.stream, _, _ = naming.SplitStreamID(h.id)
	h.index = index{h: h, turn: make(turn, 1)}
	return h
}

// isOf reports whether the queue is still the one of this history.
func (h *history) isOf(state *engine.QueueState) bool {
	return state.Lives && state.Opening.Count == h.opened
}

// isBeingRestored reports whether the queue has messages of a backup, but not its numbering yet.
func (h *history) isBeingRestored(ctx context.Context, state *engine.QueueState) bool {
	return state.IsImporting && h.st.cfg.Restoring(ctx)
}

// first returns the number before which the keeper has removed all entries.
func (h *history) first() uint64 { return h.numbers.Load().trimmed + 1 }

// isOwn reports whether an entry is a record of the stream itself.
func (h *history) isOwn(m *core.Message) bool { return m.TopicName == h.id }

// oldestAllowed returns the wall time before which a message is too old.
func (h *history) oldestAllowed(limits Limits) int64 {
	if limits.Age == 0 {
		return 0
	}
	return h.b.Clock().Wall() - int64(limits.Age)
}

// longestWait is how long a request waits for the next message. The reader then asks again, so
// that no request outlives its reader for long.
const longestWait = 5 * time.Second

// read answers a request.
func (h *history) read(ctx context.Context, r *Request) (*Page, error) {
	h.readAt.Store(h.b.Nano())
	n, err := h.numbering(ctx)
	if err != nil {
		return nil, err
	}
	continues := r.Start.Kind == FromPosition && r.Start.Number != 0
	byNumber := *r
	if continues {
		var hasMissed bool
		byNumber.Start.Number, hasMissed = n.numberOf(r.Start.Number)
		byNumber.Follow = r.Follow && !hasMissed
	}
	if r.Through != 0 {
		after, _ := n.numberOf(r.Through + 1)
		byNumber.Through = after - 1
	}
	page, err := h.readByNumber(ctx, &byNumber)
	if err == nil { // again, since the keeper may have worked
		n, err = h.numbering(ctx)
	}
	if state, _ := h.queue.State(); err == nil &&
		(!h.isOf(&state) || h.isBeingRestored(ctx, &state)) {
		err = engine.ErrSessionBusy
	}
	if err != nil {
		return nil, err
	}
	for i := range page.Messages {
		m := &page.Messages[i]
		m.Position = n.positionAfter(m.Position) - 1
	}
	page.Last = n.positionAfter(page.Last) - 1
	page.Next = n.positionAfter(page.Next - 1)
	syncx.StoreMax(&lastServed, page.Last)
	if _, hasMissed := n.numberOf(r.Start.Number); continues && r.Limit == 0 {
		page.Next = r.Start.Number // the first page tells of a gap
	} else if continues && hasMissed {
		page.Missed = true
	}
	return page, nil
}

// readByNumber is read with the numbers of entries in place of positions.
func (h *history) readByNumber(ctx context.Context, r *Request) (*Page, error) {
	last, err := h.lastFor(ctx, r)
	if err != nil {
		return nil, err
	}
	limits, _ := h.st.limitsOf(h.stream)
	f := filler{
		h: h, r: r, page: Page{Last: last}, now: h.b.Nano(), oldest: h.oldestAllowed(limits),
		continues: r.Start.Kind == FromPosition && r.Start.Number != 0,
	}
	from, known, err := h.locate(ctx, r, last)
	if err == nil && !f.continues && f.oldest != 0 && known == nil {
		var young uint64
		young, err = h.locateTime(ctx, f.oldest, last)
		from = max(from, young)
	}
	f.page.Next = max(from, h.first())
	if err == nil && r.Limit > 0 {
		err = f.fill(ctx, known)
	}
	state, _ := h.queue.State()
	f.page.Bytes = state.Bytes
	return &f.page, err
}

// lastFor returns the last number that the page for a request may have.
func (h *history) lastFor(ctx context.Context, r *Request) (uint64, error) {
	continues := r.Start.Kind == FromPosition && (r.Follow || r.Through != 0)
	if !continues {
		state, _ := h.queue.State()
		return h.awaitStored(ctx, state.Last)
	}
	wanted := max(r.Start.Number, 1)
	if r.Follow && h.stored.Load() < wanted {
		if err := h.awaitEntry(ctx, wanted); err != nil {
			return 0, err
		}
	}
	state, _ := h.queue.State()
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
		state, changed := h.queue.State()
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
	stored, err := h.queue.StoredNumber(ctx)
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
	err := h.queue.EachIn(ctx, added.from, added.through, func(at uint64, m *core.Message) bool {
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
		return h.queue.EachIn(ctx, within.from, within.through, fn)
	}
	at := sort.Search(len(recent), func(i int) bool { return recent[i].Position >= within.from })
	for _, m := range recent[at:] {
		if m.Position > within.through || !fn(m.Position, m.Message) {
			break
		}
	}
	return nil
}

// eachOrLost is each, and calls fn without a message for the first of some entries that the store
// has lost.
func (h *history) eachOrLost(ctx context.Context, within span, fn func(uint64, *core.Message) bool,
) error {
	next := within.from
	goesOn := true
	passTo := func(number uint64) bool {
		if number == next || !h.numbers.Load().isLost(span{next, number - 1}) {
			return true
		}
		syncx.StoreMax(&h.lost, next)
		syncx.Notify(h.wake)
		return fn(next, nil)
	}
	err := h.each(ctx, within, func(number uint64, m *core.Message) bool {
		goesOn = passTo(number) && fn(number, m)
		next = number + 1
		return goesOn
	})
	if err == nil && goesOn && next <= within.through {
		passTo(within.through + 1)
	}
	return err
}

// matches is topics.Match, where the empty filter matches all topics.
func matches(filter, topic string) bool { return filter == "" || topics.Match(filter, topic) }
