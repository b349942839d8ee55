package streams

import (
	"context"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/stream"
)

// Handler returns a service for [shoal.WithService] that gives handle the messages of a stream, one
// after another and on one node at a time. It begins where q says, and always follows. From then on
// the broker remembers its position under the name, and it goes on there after a restart or a
// failover. To begin again, give it another name.
//
// After an error or a panic, handle gets the same message again, and the status has a problem.
// After a crash it also gets again what it has handled in the last second. If messages are gone
// before it gets to them, that is logged and counted, and it goes on with the oldest one.
//
//go:noinline
func (s *Streams) Handler(name, stream string, q Query,
	handle func(ctx context.Context, m Message) error,
) shoal.Service {
	h := handler{p: partsOf(s), name: name, stream: stream, query: q, handle: handle}
	return shoal.Service{Name: name, Once: true, Run: h.run}
}

type handler struct {
	p            *parts
	name, stream string
	query        Query
	handle       func(context.Context, Message) error
}

// lastSaveTimeout limits the saving of a position after the context of its reader has ended.
const lastSaveTimeout = 2 * time.Second

func (h handler) run(ctx context.Context, _ *shoal.Broker, report func(error)) error {
	r, err := h.p.newReader(h.stream, &h.query)
	if err != nil {
		return err
	}
	r.follows = true
	c, err := h.begin(ctx, r)
	if err != nil {
		return errs.Public(err)
	}
	defer func() {
		saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSaveTimeout)
		defer cancel()
		_ = c.save(saving) // otherwise the next run handles some messages again
	}()
	report(nil)
	for err == nil {
		err = h.handlePage(ctx, r, c)
	}
	return errs.Public(err)
}

// begin sets the reader to the stored position, or stores the one for the query.
func (h handler) begin(ctx context.Context, r *reader) (*handlerCursor, error) {
	c := &handlerCursor{table: h.p.cursors.table, key: handlerPrefix + h.name}
	stored, err := c.table.Get(ctx, c.key)
	if err != nil {
		return nil, err
	}
	c.version = stored.Version
	c.savedAt = time.Now()
	if old, ok := decodeCursor(stored.Value); ok && old.history == r.request.SessionID {
		c.cursorRecord = old
		c.saved = old.position
		r.request.Start = stream.Start{Number: old.position}
		return c, nil
	}
	if err := r.locate(ctx); err != nil {
		return nil, err
	}
	c.cursorRecord = cursorRecord{history: r.request.SessionID, position: r.position()}
	return c, c.write(ctx)
}

func (h handler) handlePage(ctx context.Context, r *reader, c *handlerCursor) error {
	page, err := r.resume(ctx)
	if err != nil {
		return err
	}
	if page.Missed {
		h.p.engine.Logger().Warn("the handler of a stream has missed messages, which are gone",
			"handler", h.name, "stream", h.stream, "position", r.missedAt)
	}
	for _, m := range page.Messages {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if public, ok := h.p.messageOf(m); ok {
			if err := h.handle(ctx, public); err != nil {
				return err
			}
		}
		if err := c.advance(ctx, m.Position+1); err != nil {
			return err
		}
	}
	return c.advance(ctx, r.position())
}

// handlerCursor is the position of a handler. Its version keeps a node that has lost its turn from
// replacing the position of the next one.
type handlerCursor struct {
	cursorRecord
	table   *shoal.Table
	key     string
	version uint64
	saved   uint64 // the position that the table has
	savedAt time.Time
}

// advance sets the position, and saves it if that is due.
func (c *handlerCursor) advance(ctx context.Context, position uint64) error {
	c.position = position
	if time.Since(c.savedAt) < saveInterval {
		return nil
	}
	return c.save(ctx)
}

func (c *handlerCursor) save(ctx context.Context) error {
	if c.position == c.saved {
		return nil
	}
	return c.write(ctx)
}

func (c *handlerCursor) write(ctx context.Context) error {
	record := shoal.Record{Key: c.key, Value: c.encode(), Version: c.version}
	version, err := c.table.Put(ctx, record)
	if err == nil {
		c.version = version
		c.saved = c.position
		c.savedAt = time.Now()
	}
	return err
}
