package streams

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/packets"
)

// Handler returns a service for [shoal.WithService] that gives handle the messages of a stream, one
// after another and on one node at a time. It starts where q says, and always follows. From then on
// the broker remembers its position under the name, and it goes on there after a restart or a
// failover. To start again, give it another name.
//
// For the histories of all tenants, start q.Filter with shoal.TenantPrefix("+"), and leave out
// q.From. A tenant that comes later is read from its oldest message on.
//
// handle is called like the function of [shoal.WithSubscription]. After an error or a panic it gets
// the same message again, and it may return [shoal.SetAside]. After a crash, or a stop of its whole
// cluster, it also gets again what it has handled in the last second or two. If messages are gone
// before it gets to them, it goes on with the oldest one that is left. The status shows that, and a
// handler that hangs or is behind.
//
// The options are those of WithSubscription, except for [shoal.MaxQueued]. The position is that of
// the oldest message that is not handled. So with concurrent calls, the messages that have passed
// that one come again after any stop.
//
//go:noinline
func (s *Streams) Handler(name, stream string, q Query,
	handle func(ctx context.Context, m Message) error, opts ...shoal.HandlerOption,
) shoal.Service {
	p := partsOf(s)
	h := handler{name: name, stream: stream, query: q}
	h.options, h.mistake = inproc.NewHandlerOptions(false, opts)
	if handle != nil {
		h.handle = func(ctx context.Context, items []*inproc.Item) error {
			return handle(ctx, p.messageOf(items[0]))
		}
	}
	return p.serviceOf(&h)
}

// BatchHandler is [Streams.Handler] for a function that takes many messages in one call, like that
// of [shoal.WithBatchSubscription]. A batch may have messages of several tenants.
//
//go:noinline
func (s *Streams) BatchHandler(name, stream string, q Query,
	handle func(ctx context.Context, batch []Message) error, opts ...shoal.HandlerOption,
) shoal.Service {
	p := partsOf(s)
	h := handler{name: name, stream: stream, query: q}
	h.options, h.mistake = inproc.NewHandlerOptions(true, opts)
	if handle != nil {
		h.handle = func(ctx context.Context, items []*inproc.Item) error {
			batch := make([]Message, len(items))
			for i, it := range items {
				batch[i] = p.messageOf(it)
			}
			return handle(ctx, batch)
		}
	}
	return p.serviceOf(&h)
}

// handler has the arguments of Handler or BatchHandler.
type handler struct {
	name, stream string
	query        Query
	handle       inproc.Handler
	options      inproc.HandlerOptions
	mistake      error // in the options
}

func (h *handler) check() error {
	switch {
	case h.handle == nil:
		return invalid("the handler %s has no function", h.name)
	case h.mistake != nil:
		return invalid("the handler %s: %v", h.name, h.mistake)
	case h.options.QueuedMessages > 0 || h.options.QueuedBytes > 0:
		return invalid("the handler %s has no queue; leave out MaxQueued, and set Stream.MaxBytes",
			h.name)
	}
	return nil
}

func (p *parts) serviceOf(h *handler) shoal.Service {
	run := func(ctx context.Context, _ *shoal.Broker, report func(error)) error {
		f, err := p.newFeed(h)
		if err != nil {
			return err
		}
		if err := h.check(); err != nil {
			return err
		}
		c := p.consumers.Add(wiring.ConsumerConfig{
			Name: h.name, Filters: []string{cmp.Or(h.query.Filter, "#")}, Feed: f,
			Handle: h.handle, Options: h.options,
		})
		return errs.Public(c.Run(ctx, report))
	}
	return shoal.Service{Name: h.name, Run: run}
}

func (p *parts) messageOf(it *inproc.Item) Message {
	m := it.Message // a copy, because the message may come again
	position := takePosition(&m)
	return Message{p.delivered(m, &it.Delivery), position}
}

// withPosition returns a message for a handler. Its position is its last User Property, and so
// reaches the workers of other nodes, and stays with a dead letter.
func withPosition(m stream.Message, now int64) engine.Message {
	plain := engine.MessageOf(m.Message, now)
	plain.Retain = false
	plain.Properties.UserProperties = append(slices.Clip(plain.Properties.UserProperties),
		packets.UserProperty{Key: positionProperty, Value: strconv.FormatUint(m.Position, 10)})
	return plain
}

// takePosition undoes withPosition.
func takePosition(m *engine.Message) (position uint64) {
	user := m.Properties.UserProperties
	if n := len(user); n > 0 && user[n-1].Key == positionProperty {
		position, _ = strconv.ParseUint(user[n-1].Value, 10, 64)
		m.Properties.UserProperties = append([]packets.UserProperty(nil), user[:n-1]...)
	}
	return position
}
