package stream

import (
	"context"
	"slices"

	core "github.com/shoalmq/shoal/internal/state/session"
)

// filler fills one page. It works with the numbers of entries, which history.read then replaces by
// positions.
type filler struct {
	h           *history
	r           *Request
	page        Page
	now, oldest int64
	continues   bool // the reader has a position, so it misses the messages that are too old
	stops       bool // the page ends before messages that are gone
}

const (
	// usualLen is the most messages for which a page has space from the start.
	usualLen = 64
	// sampleLen is how many entries show whether a filter is worth the index. It is if it matches
	// at most one in sparseOneIn.
	sampleLen   = 256
	sparseOneIn = 8
	// mostScanned limits the work for a page that is filled without the index.
	mostScanned = 16 * PageLen
	// mostLookups limits the same for the parts of a history that are looked up.
	mostLookups = 32
)

// fill adds the messages from page.Next on. known has their numbers up to page.Last, or is nil.
func (f *filler) fill(ctx context.Context, known []uint64) (err error) {
	p := &f.page
	p.Next = max(p.Next, f.h.first())
	if known != nil {
		err = f.readAt(ctx, known, p.Last)
	} else {
		err = f.search(ctx)
	}
	// The oldest messages may have been removed during the read, and need not have gone in order.
	first := f.h.first()
	p.Messages = slices.DeleteFunc(p.Messages, func(m Message) bool { return m.Position < first })
	p.Next = max(p.Next, first)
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
		numbers, within, err := f.h.index.find(ctx, f.r.Filter, p.Next, p.Last)
		if err != nil {
			return err
		}
		at, _ := slices.BinarySearch(numbers, p.Next)
		if err := f.readAt(ctx, numbers[at:], within.through); err != nil {
			return err
		}
	}
	return nil
}

func (f *filler) isFull() bool {
	return f.stops || len(f.page.Messages) >= f.r.Limit || f.page.cost >= pageBytes
}

func (f *filler) isDone() bool { return f.isFull() || f.page.Next > f.page.Last }

// scan reads up to n numbers.
func (f *filler) scan(ctx context.Context, n uint64) error {
	if f.isDone() {
		return nil
	}
	return f.visit(ctx, span{f.page.Next, min(f.page.Last, f.page.Next+n-1)})
}

// readAt reads the entries with some numbers. No other one matches up to the number through.
func (f *filler) readAt(ctx context.Context, numbers []uint64, through uint64) error {
	for _, at := range numbers {
		if err := f.visit(ctx, span{at, at}); err != nil || f.isFull() {
			return err
		}
	}
	f.page.Next = through + 1
	return nil
}

// visit adds the entries within a span, until the page is full.
func (f *filler) visit(ctx context.Context, within span) error {
	err := f.h.eachOrLost(ctx, within, f.add)
	if !f.isFull() {
		f.page.Next = within.through + 1
	}
	return err
}

// add adds an entry if the reader may get it, and reports whether the page has space for more.
func (f *filler) add(number uint64, m *core.Message) bool {
	switch {
	case m == nil:
		return f.miss(number)
	case f.h.isOwn(m), m.Expired(f.now), !matches(f.r.Filter, m.TopicName): // [MQTT-3.3.2-5]
	case m.ArrivedAt() >= f.oldest:
		if f.page.Messages == nil { // a reader that follows usually gets all the rest
			rest := span{number, f.page.Last}
			f.page.Messages = make([]Message, 0, min(rest.len(), usualLen))
		}
		f.page.Messages = append(f.page.Messages, Message{number, m})
		f.page.cost += m.Cost()
	case f.continues || len(f.page.Messages) > 0:
		return f.miss(number)
	}
	f.page.Next = number + 1
	return !f.isFull()
}

// miss is add for a message that is gone. A page can tell of that only before its messages.
func (f *filler) miss(number uint64) bool {
	if len(f.page.Messages) > 0 {
		f.page.Next = number
		f.stops = true
		return false
	}
	f.page.Missed = true
	return true
}
