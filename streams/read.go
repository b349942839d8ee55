package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Query says what to read. Set at most one of From, Since and Last. Without them, reading starts
// with the oldest message.
type Query struct {
	// Filter selects the topics; by default all are read. For the history of a tenant, start it
	// with [shoal.TenantPrefix]. The topics of the messages then have that prefix too.
	Filter string
	// From is the first position. To continue after a message, add 1 to its Position.
	From uint64
	// Since is the time from which messages are read; see [shoal.Message.Time]. It may lie in the
	// future.
	Since time.Time
	// Last is the number of messages before the end. Those that have expired count, but are not
	// read.
	Last int
	// Follow continues with each new message, until the context ends. Otherwise reading ends with
	// the messages that were acknowledged before it started.
	Follow bool
}

// Message is a message of a stream. It has an ID and a Time, and needs no acknowledgement.
type Message struct {
	shoal.Message
	Position uint64
}

var (
	// ErrUnknown means that there is no stream with a name. It is wrapped.
	ErrUnknown = errors.New("streams: no such stream")
	// ErrGone means that messages were removed at a limit, or lost by the store, before the reader
	// got to them. It is wrapped.
	ErrGone = errors.New("streams: messages are gone")
)

var errTooManyReaders = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the streams have as many readers as the server allows",
}

// Read returns the messages of a stream, in order. It works on any node, and has one page of about
// a megabyte in memory. While the stream moves to another node, Read waits.
//
// After [ErrGone] the loop may go on, and then gets the oldest message that is left. Any other
// error ends it: [ErrUnknown], [shoal.ErrInvalidArgument] for a wrong Query or a position that the
// stream has not reached, a [*shoal.Error] with Quota exceeded (0x97) above Config.MaxReaders, the
// error of ctx, or [shoal.ErrNotServing] after 30 seconds without Follow.
//
//go:noinline
func (s *Streams) Read(ctx context.Context, name string, q Query) iter.Seq2[Message, error] {
	p := partsOf(s)
	return func(yield func(Message, error) bool) {
		if err := p.read(ctx, name, &q, yield); err != nil {
			yield(Message{}, errs.Public(err))
		}
	}
}

func (p *parts) read(ctx context.Context, name string, q *Query, yield func(Message, error) bool,
) error {
	r, err := p.newReader(name, q)
	if err != nil {
		return err
	}
	if q.Follow {
		end := r.follow(program, nil)
		if end == nil {
			return errTooManyReaders
		}
		defer end()
	}
	for {
		page, err := r.next(ctx)
		if err != nil {
			return err
		}
		if page.Missed && !yield(Message{}, r.gone()) {
			return nil
		}
		if !r.yieldAll(page.Messages, yield) {
			return nil
		}
		if !q.Follow && page.Next > page.Last {
			return nil
		}
	}
}

// yieldAll gives a loop the messages of a page, and reports whether it goes on. Some may have
// expired or become too old while the page has waited.
func (r *reader) yieldAll(list []stream.Message, yield func(Message, error) bool) bool {
	e := r.p.engine
	isTold := false
	for _, m := range list {
		goesOn := true
		switch until := r.until(m); {
		case m.Expired(e.Nano()):
		case until == 0 || e.Clock().Wall() < until:
			plain := engine.MessageOf(m.Message, e.Nano())
			plain.Retain = false
			finished := inproc.Finished(inproc.StampOf(m.Message))
			goesOn = yield(Message{r.p.delivered(plain, finished), m.Position}, nil)
			isTold = false
		case !isTold:
			r.missedAt = m.Position
			r.counters.gaps.Add(1)
			goesOn = yield(Message{}, r.gone())
			isTold = true
		}
		if !goesOn {
			return false
		}
	}
	return true
}

// reader reads one page after another. One goroutine uses it.
type reader struct {
	p        *parts
	name     string
	counters *counters
	request  stream.Request
	follows  bool
	missedAt uint64 // the position from which the last page was to begin
	began    beginning
	// oldest is the position of its cursor when it started, and oldestAt the FoundAt of that.
	oldest   uint64
	oldestAt int64
	// wasUnused is set if the history had never had a message when newCursor was called.
	wasUnused bool
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", shoal.ErrInvalidArgument, fmt.Sprintf(format, args...))
}

// newReader checks a query.
func (p *parts) newReader(name string, q *Query) (*reader, error) {
	start, err := q.start()
	if err != nil {
		return nil, err
	}
	if err := checkQueryFilter(q.Filter); err != nil {
		return nil, err
	}
	tenant, _ := shoal.SplitTenant(q.Filter)
	r, err := p.readerFor(name, tenant, q.Filter, start)
	if err == nil {
		r.follows = q.Follow
		r.began.since = r.futureOf(start)
	}
	return r, err
}

func checkQueryFilter(filter string) error {
	if filter == "" {
		return nil
	}
	err := cmp.Or(topics.ValidateFilter(filter), inventory.CheckOwnFilter(filter, false))
	if err != nil {
		return invalid("the filter %.200q: %v", filter, err)
	}
	tenant, own := shoal.SplitTenant(filter)
	if err := checkKept(own); err != nil {
		return invalid("%v", err)
	}
	if tenant != "" && shoal.CheckTenant(tenant) != nil {
		return invalid("the filter %.200q must name one tenant; only a Handler reads all", filter)
	}
	return nil
}

func (q *Query) start() (stream.Start, error) {
	given := []bool{q.From != 0, !q.Since.IsZero(), q.Last != 0}
	switch {
	case len(slices.DeleteFunc(given, func(isSet bool) bool { return !isSet })) > 1:
		return stream.Start{}, invalid("give only one start: a position, a time or a number of messages")
	case q.Last < 0:
		return stream.Start{}, invalid("the number of the last messages must not be negative")
	case q.Last > 0:
		return stream.Start{Kind: stream.FromLast, Number: uint64(q.Last)}, nil
	case !q.Since.IsZero():
		return startAt(q.Since), nil
	}
	return stream.Start{Number: q.From}, nil
}

// startAt limits a time to those that have Unix nanoseconds.
func startAt(t time.Time) stream.Start {
	const year2200 = 7_258_118_400
	seconds := min(max(t.Unix(), 0), year2200)
	return stream.Start{
		Kind: stream.FromTime, Number: uint64(time.Unix(seconds, int64(t.Nanosecond())).UnixNano()),
	}
}

func (p *parts) readerFor(name, tenant, filter string, start stream.Start) (*reader, error) {
	switch {
	case p.counters[name] == nil:
		return nil, fmt.Errorf("%w: %.80q; the streams are %s", ErrUnknown, name,
			strings.Join(p.names(), ", "))
	case p.store == nil:
		return nil, errs.Invalidf("streams: no broker has these Streams; give them to shoal.WithHook")
	case !p.engine.HasRun():
		return nil, shoal.ErrNotStarted
	}
	return &reader{p: p, name: name, counters: p.counters[name], request: stream.Request{
		SessionID: naming.StreamID(name, tenant), Filter: filter, Start: start,
		Limit: stream.PageLen,
	}}, nil
}

// follow takes a place for a reader, until end is called. It returns nil if there is none.
func (r *reader) follow(h holder, giveUp func()) (end func()) {
	taken := r.p.places.take(h, giveUp)
	if taken == nil {
		return nil
	}
	r.counters.readers.Add(1)
	return func() {
		r.counters.readers.Add(-1)
		r.p.places.release(taken)
	}
}

// futureOf returns beginning.since for a start.
func (r *reader) futureOf(start stream.Start) int64 {
	at := int64(start.Number) //nolint:gosec // it was an int64
	if start.Kind != stream.FromTime || at <= r.p.engine.Clock().Wall() {
		return 0
	}
	return at >> core.ArrivalShift << core.ArrivalShift // as a message has it
}

// newCursor returns a cursor with the position of a start. It reads no message.
func (r *reader) newCursor(ctx context.Context, start stream.Start, offset string,
) (*core.Cursor, error) {
	request := r.request
	request.Start = start
	request.Limit = 0
	b := beginning{offset: offset, since: r.futureOf(start)}
	page, err := r.p.store.Read(ctx, &request)
	if err != nil {
		return nil, err
	}
	r.wasUnused = page.Bytes == 0
	c := &core.Cursor{Position: page.Next, Data: b.encode()}
	if start == (stream.Start{}) && page.Next <= page.Last {
		c.FoundAt = r.p.engine.Clock().Wall()
	}
	return c, nil
}

// resumeWith makes the reader follow the stream for a cursor.
func (r *reader) resumeWith(c *core.Cursor) {
	r.follows = true
	r.began = beginningOf(c)
	r.oldest = c.Position
	r.oldestAt = c.FoundAt
}

// asksForNone reports whether the reader has asked for none of the messages that are gone at a
// position. That holds if its start lies in the future, or if it has asked for the oldest message,
// and that was removed a moment later.
func (r *reader) asksForNone(position uint64) bool {
	now := r.p.engine.Clock().Wall()
	hasJustBegun := position == r.oldest && time.Duration(now-r.oldestAt) < time.Second
	return now < r.began.since || hasJustBegun
}

// next returns the next page, which may have no messages.
func (r *reader) next(ctx context.Context) (*stream.Page, error) {
	r.request.Follow = r.follows
	page, err := r.p.store.Read(ctx, &r.request)
	if err != nil {
		return nil, err
	}
	r.missedAt = r.request.Start.Number
	r.request.Start = stream.Start{Number: page.Next}
	if !r.follows && r.request.Through == 0 {
		r.request.Through = page.Last
	}
	if since := r.began.since; since != 0 {
		isEarlier := func(m stream.Message) bool { return m.ArrivedAt() < since }
		page.Messages = slices.DeleteFunc(page.Messages, isEarlier)
	}
	if r.asksForNone(r.missedAt) {
		page.Missed = false
	}
	r.counters.read.Add(uint64(len(page.Messages)))
	if page.Missed {
		r.counters.gaps.Add(1)
	}
	return page, nil
}

// resume is next for the position of a cursor. If the stream has not reached that, it is one of
// another history, and the reader starts again with the oldest message.
func (r *reader) resume(ctx context.Context, position uint64) (*stream.Page, error) {
	r.request.Start = stream.Start{Number: position}
	page, err := r.next(ctx)
	if errors.Is(err, stream.ErrBeyondEnd) {
		r.counters.gaps.Add(1)
		return &stream.Page{Missed: true}, nil
	}
	return page, err
}

// until returns the wall time from which a message is too old, or 0.
func (r *reader) until(m stream.Message) int64 { return tooOldAt(m, r.maxAge()) }

// maxAge returns 0 if the stream keeps messages of any age.
func (r *reader) maxAge() time.Duration {
	wanted, _ := r.p.store.Wanted(r.name)
	return wanted.Age
}

func tooOldAt(m stream.Message, maxAge time.Duration) int64 {
	if maxAge == 0 {
		return 0
	}
	return m.ArrivedAt() + int64(maxAge)
}

// gone returns the error for the last page, which has missed messages.
func (r *reader) gone() error {
	return fmt.Errorf("%w: the stream %s no longer has the position %d", ErrGone, r.name, r.missedAt)
}

// Info describes the history of a stream at one moment.
type Info struct {
	Stream // what the nodes together ask for, with the default size if they give none
	Bytes  int64
	// First is the position of the oldest message, and Oldest its time. Both are zero if there is
	// no message.
	First  uint64
	Oldest time.Time
	// Next is greater than the positions of all messages so far.
	Next uint64
}

// Describe describes the history that a stream has for a tenant, or for no tenant if that is "". It
// works on any node. Its errors are those of [Streams.Read].
//
//go:noinline
func (s *Streams) Describe(ctx context.Context, name, tenant string) (Info, error) {
	info, err := partsOf(s).describe(ctx, name, tenant)
	return info, errs.Public(err)
}

func (p *parts) describe(ctx context.Context, name, tenant string) (Info, error) {
	r, err := p.readerFor(name, tenant, "", stream.Start{})
	if err != nil {
		return Info{}, err
	}
	wanted, _ := p.store.Wanted(name)
	info := Info{Stream: Stream{
		Name: name, Filters: slices.Clone(wanted.Filters), MaxAge: wanted.Age,
		MaxBytes: wanted.Bytes,
	}}
	for r.request.Limit = 1; ; {
		page, err := p.store.Read(ctx, &r.request)
		if err != nil {
			return Info{}, err
		}
		info.Bytes = int64(page.Bytes)
		info.Next = page.Last + 1
		if len(page.Messages) > 0 {
			info.First = page.Messages[0].Position
			info.Oldest = time.Unix(0, page.Messages[0].ArrivedAt())
		}
		if len(page.Messages) > 0 || page.Next > page.Last {
			return info, nil
		}
		r.request.Start.Number = page.Next
	}
}
