package streams

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Query says what to read. Set at most one of From, Since and Last. Without them, reading begins
// with the oldest message.
type Query struct {
	// Filter selects the topics; by default all are read. For the history of a tenant, begin it
	// with [shoal.TenantPrefix]. The topics of the messages then have that prefix too.
	Filter string
	// From is the first position. To go on after a message, add 1 to its Position.
	From uint64
	// Since is the time from which on messages are read; see [shoal.Message.Time].
	Since time.Time
	// Last is the number of messages before the end. Those that have expired count, but are not
	// read.
	Last int
	// Follow goes on with each new message, until the context ends. Otherwise reading ends with the
	// messages that were acknowledged before it began.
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
	// ErrGone means that messages were removed at a limit before the reader got to them. It is
	// wrapped.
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
		select {
		case p.slots <- struct{}{}:
			defer r.follow()()
		default:
			return errTooManyReaders
		}
	}
	for {
		page, err := r.next(ctx)
		if err != nil {
			return err
		}
		if page.Missed && !yield(Message{}, r.gone()) {
			return nil
		}
		for _, m := range page.Messages {
			if public, ok := p.messageOf(m); ok && !yield(public, nil) {
				return nil
			}
		}
		if !q.Follow && page.Next > page.Last {
			return nil
		}
	}
}

// messageOf returns false for a message that has expired while its page was waiting.
func (p *parts) messageOf(m stream.Message) (_ Message, ok bool) {
	now := p.engine.Nano()
	plain := engine.MessageOf(m.Message, now)
	plain.Retain = false
	stamp := inproc.Stamp{ID: m.ID, Arrived: m.ArrivedAt()}
	return Message{p.stamped(&plain, stamp), m.Position}, !m.Expired(now)
}

// reader reads one page after another. One goroutine uses it.
type reader struct {
	p        *parts
	name     string
	counters *counters
	request  stream.Request
	follows  bool
	missedAt uint64 // the position from which the last page was to begin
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
	tenant, own := shoal.SplitTenant(q.Filter)
	switch first, _, _ := strings.Cut(own, "/"); {
	case q.Filter != "" && topics.ValidateFilter(q.Filter) != nil:
		return nil, invalid("the filter %.200q: %v", q.Filter, topics.ValidateFilter(q.Filter))
	case first == "$shoal" || first == "$share" || tenant != "" && shoal.CheckTenant(tenant) != nil:
		return nil, invalid("the filter %.200q must not be shared, and can name one tenant", q.Filter)
	}
	r, err := p.readerFor(name, tenant, q.Filter, start)
	if err == nil {
		r.follows = q.Follow
	}
	return r, err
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
		return nil, errors.New("streams: no broker has these Streams; give them to shoal.WithHook")
	case !p.engine.HasRun():
		return nil, shoal.ErrNotStarted
	}
	return &reader{p: p, name: name, counters: p.counters[name], request: stream.Request{
		SessionID: streamname.SessionID(name, tenant), Filter: filter, Start: start,
		Limit: stream.PageLen,
	}}, nil
}

// follow counts a reader that has taken a slot, until end is called.
func (r *reader) follow() (end func()) {
	r.counters.readers.Add(1)
	return func() {
		r.counters.readers.Add(-1)
		<-r.p.slots
	}
}

// locate replaces the start by its position, and reads nothing.
func (r *reader) locate(ctx context.Context) error {
	request := r.request
	request.Limit = 0
	page, err := r.p.store.Read(ctx, &request)
	if err == nil {
		r.request.Start = stream.Start{Number: page.Next}
	}
	return err
}

// position returns the position of the next page, after locate or next.
func (r *reader) position() uint64 { return r.request.Start.Number }

// next returns the next page, which may have no messages.
func (r *reader) next(ctx context.Context) (*stream.Page, error) {
	r.request.Follow = r.follows
	page, err := r.p.store.Read(ctx, &r.request)
	if err != nil {
		return nil, err
	}
	r.missedAt = r.position()
	r.request.Start = stream.Start{Number: page.Next}
	if !r.follows && r.request.Through == 0 {
		r.request.Through = page.Last
	}
	r.counters.read.Add(uint64(len(page.Messages)))
	if page.Missed {
		r.counters.gaps.Add(1)
	}
	return page, nil
}

// resume is next for a position that was stored. If the stream has not reached that, it was deleted
// or restored since, and the reader begins again with the oldest message.
func (r *reader) resume(ctx context.Context) (*stream.Page, error) {
	page, err := r.next(ctx)
	if errors.Is(err, stream.ErrBeyondEnd) {
		r.missedAt = 0 // the position says nothing about this history
		r.request.Start = stream.Start{}
		r.counters.gaps.Add(1)
		return &stream.Page{Missed: true}, nil
	}
	return page, err
}

// gone returns the error for the last page, which has missed messages.
func (r *reader) gone() error {
	return fmt.Errorf("%w: the stream %s no longer has the position %d", ErrGone, r.name, r.missedAt)
}

// Info describes the history of a stream at one moment.
type Info struct {
	Stream // with its default size, if it has been given none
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
	info := Info{Stream: p.declared[name]}
	info.Filters = slices.Clone(info.Filters)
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
