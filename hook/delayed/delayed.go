package delayed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// Prefix is the first level of the topics of delayed messages.
const Prefix = "$delayed"

// Config has the limits. A zero field means the default.
type Config struct {
	// MaxMessages and MaxBytes limit the messages that wait in the whole cluster. Further ones are
	// refused with Quota exceeded (0x97). Nodes that write at the same moment may exceed the
	// limits by up to 8 MiB each. Defaults 100,000 and 128 MiB. Package tenants has limits for each
	// tenant.
	MaxMessages int
	MaxBytes    int64
	// MaxDelay is the longest delay. Default 4,294,967 seconds, about 50 days.
	MaxDelay time.Duration
	Logger   *slog.Logger // may be nil
}

const (
	maxKey  = 256
	maxSize = 1 << 20 // of a value in a table
)

// Publisher keeps delayed messages, and publishes them when they are due. Its methods may be called
// concurrently.
type Publisher struct {
	cfg      Config
	schedule any // see scheduleOf
	writer   writer
	changed  chan struct{} // the schedule has
	numbers  atomic.Uint64 // for IDs

	state  *inventory.Startup // loaded when table is set, and the schedule has its messages
	table  *shoal.Table
	broker *shoal.Broker  // set with table
	memory *memory.Budget // set with table
}

// New returns a Publisher. Pass its [Publisher.Option] to [shoal.New].
func New(c Config) (*Publisher, error) {
	if c.MaxMessages < 0 || c.MaxBytes < 0 || c.MaxDelay < 0 {
		return nil, errors.New("delayed: a limit is negative; 0 means the default")
	}
	c.MaxMessages, c.MaxBytes = cmp.Or(c.MaxMessages, 100_000), cmp.Or(c.MaxBytes, 128<<20)
	c.MaxDelay = cmp.Or(c.MaxDelay, 4_294_967*time.Second)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return &Publisher{
		cfg: c, changed: make(chan struct{}, 1), state: inventory.NewStartup(errNotRunning),
		schedule: new(schedule),
	}, nil
}

func refusal(code packets.ReasonCode, format string, args ...any) error {
	return &shoal.Error{ReasonCode: code, Reason: fmt.Sprintf(format, args...)}
}

var errNotRunning = &shoal.Error{
	ReasonCode: packets.ServerUnavailable, Reason: "the delayed messages are not loaded",
	Err: errors.New("pass the Option of the delayed.Publisher to shoal.New on each node"),
}

// Handle is the argument of [shoal.WithPublishHandler]. The message is acknowledged when it is
// stored. For a client, Handle does not wait for that; see [shoal.PublishEvent.AcknowledgeLater].
func (p *Publisher) Handle(ctx context.Context, argument string, e *shoal.PublishEvent) error {
	when, key, keyed := strings.Cut(argument, ":")
	seconds, err := strconv.ParseUint(when, 10, 32)
	switch most := uint64(p.cfg.MaxDelay / time.Second); {
	case keyed && (key == "" || len(key) > maxKey), !keyed && when == "cancel":
		return refusal(packets.TopicNameInvalid, "the key after the colon needs 1 to %d bytes", maxKey)
	case when == "cancel":
		return p.store(ctx, e, write{record: shoal.Record{Key: idOf(&e.Client, key)}})
	case err != nil || seconds > most:
		return refusal(packets.TopicNameInvalid, "the delay is %.20q; use whole seconds from 0 to %d, "+
			"as in %s/60/topic", when, most, Prefix)
	}
	due := time.Now().Add(time.Duration(seconds) * time.Second)
	m := Message{ID: newID(p.numbers.Add(1)), Due: due, Key: key, Message: e.Message}
	m.login = loginOf(e.Client.Principal)
	if keyed {
		m.ID = idOf(&e.Client, key)
	}
	value, err := m.encode()
	switch {
	case err != nil:
		return err
	case len(value) > maxSize:
		return refusal(packets.QuotaExceeded, "a delayed message may have %d bytes", maxSize)
	}
	return p.store(ctx, e, write{record: shoal.Record{Key: m.ID, Value: value}, tenant: m.tenant()})
}

// store writes the record of a message, or deletes it if it has no value.
func (p *Publisher) store(ctx context.Context, e *shoal.PublishEvent, w write) error {
	if err := p.state.Await(ctx); err != nil {
		return err
	}
	var stored chan error // nil if the broker waits instead
	w.record.Version = shoal.AnyVersion
	err := p.enqueue(ctx, w,
		func() func(error) {
			if done, ok := e.AcknowledgeLater(); ok {
				return done
			}
			stored = make(chan error, 1)
			return func(err error) { stored <- err }
		})
	if err != nil || stored == nil {
		return err
	}
	select {
	case err := <-stored:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Cancel removes a message, and reports whether it was waiting. One that is due may be published
// nevertheless.
func (p *Publisher) Cancel(ctx context.Context, id string) (found bool, err error) {
	if err := p.state.Await(ctx); err != nil {
		return false, err
	}
	r, err := p.table.Get(ctx, id)
	if err != nil || r.Version == 0 {
		return false, err
	}
	return true, p.table.Delete(ctx, id, shoal.AnyVersion)
}

// Page is a part of the messages that wait, in the order of their times.
type Page struct {
	Messages []Message
	Total    int    // the number of all messages that wait
	Next     string // the argument of List for the next page; "" after the last one
}

// List returns up to limit messages, and at most 1,000 or 16 MiB. cursor is "", or the Next of a
// Page.
func (p *Publisher) List(ctx context.Context, cursor string, limit int) (Page, error) {
	if err := p.state.Await(ctx); err != nil {
		return Page{}, err
	}
	if _, err := p.table.Len(ctx); err != nil { // it waits while this node's schedule may be old
		return Page{}, err
	}
	var page Page
	page.Total, _ = scheduleOf(p).totalsWithout("")
	limit = min(max(limit, 1), 1000)
	slots := scheduleOf(p).after(cursor, limit+1)
	size := int64(0)
	for i, s := range slots {
		size += s.size
		if i == limit || size > 16<<20 {
			page.Next = slots[i-1].position
			break
		}
		r, err := p.table.Get(ctx, s.id())
		if err != nil {
			return Page{}, err
		}
		if m, err := decode(r); err == nil { // otherwise it is gone
			page.Messages = append(page.Messages, m)
		}
	}
	return page, nil
}
