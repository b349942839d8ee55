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
	"github.com/shoalmq/shoal/internal/operate/consumers"
	"github.com/shoalmq/shoal/packets"
)

// Handler returns a service for [shoal.WithService] that gives handle the messages of a stream, one
// after another and on one node at a time. It begins where q says, and always follows. From then on
// the broker remembers its position under the name, and it goes on there after a restart or a
// failover. To begin again, give it another name.
//
// For the histories of all tenants, begin q.Filter with shoal.TenantPrefix("+"), and leave out
// q.From. A tenant that comes later is read from its oldest message on.
//
// handle is called like the function of [shoal.WithSubscription]. After an error or a panic it gets
// the same message again, and it may return [shoal.SetAside]. After a crash, or a stop of its whole
// cluster, it also gets again what it has handled in the last second or two. If messages are gone
// before it gets to them, it goes on with the oldest one that is left. The status shows that, and a
// handler that hangs or is behind.
//
//go:noinline
func (s *Streams) Handler(name, stream string, q Query,
	handle func(ctx context.Context, m Message) error,
) shoal.Service {
	p := partsOf(s)
	run := func(ctx context.Context, _ *shoal.Broker, report func(error)) error {
		f, err := p.newFeed(name, stream, q)
		if err != nil {
			return err
		}
		if handle == nil {
			return invalid("the handler %s has no function", name)
		}
		c := p.consumers.Add(consumers.Config{
			Name: name, Filters: []string{cmp.Or(q.Filter, "#")}, Feed: f,
			Handle: func(ctx context.Context, m engine.Message, d *inproc.Delivery) error {
				position := takePosition(&m)
				return handle(ctx, Message{p.delivered(&m, d), position})
			},
		})
		return errs.Public(c.Run(ctx, report))
	}
	return shoal.Service{Name: name, Run: run}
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
