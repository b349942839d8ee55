package shoal

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/consumers"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/topics"
)

// WithSubscription gives handle each message that matches the filters, one after another and on one
// node at a time. If all filters are shared, as in "$share/group/filter", all nodes work at the
// same time instead, each on one message, and the order is not kept.
//
// It is a subscription with a Name (see [SubscribeOptions]), has one queue for the whole cluster,
// and runs as a [Service]. Clients, bridges and [Broker.Publish] wait until it exists. Give all
// nodes the same. While a new version with other filters replaces them, handle gets only what its
// own filters match, and no message is lost that both versions match.
//
// A message of QoS 1 or 2 is acknowledged when handle returns nil. After an error or a panic,
// handle gets the same message again, on another node if it keeps failing. The status then has a
// problem, and later messages may wait. So return [SetAside] for a message that cannot be handled,
// which keeps it as a dead letter. To drop it instead, call [Message.Refuse] and return nil. After
// a failure, a message may come a second time, with the same [Message.ID].
//
// A full queue refuses further messages, as with [WithRefuseWhenFull]. If handle publishes, let it
// pass ctx, or a context derived from it. Its messages are then accepted although a queue or a
// tenant is at its limit, so that the queue can drain. ctx may end as soon as handle has returned.
//
// A node that does not serve begins no call, and ends the ctx of a running call before another node
// takes over. handle must stop then, or its result may overwrite that of a later message.
func WithSubscription(name string, filters []string,
	handle func(ctx context.Context, m Message) error,
) Option {
	return func(c *config) {
		c.consumers = append(c.consumers,
			&consumer{name: name, filters: slices.Clone(filters), handle: handle})
		c.refusing = append(c.refusing, name)
	}
}

// consumer has the arguments of WithSubscription.
type consumer struct {
	name    string
	filters []string
	handle  func(context.Context, Message) error
}

func (c *consumer) validate(hasStreams bool) error {
	if c.handle == nil || len(c.filters) == 0 {
		return fmt.Errorf("shoal: WithSubscription %q: it needs a filter and a function", c.name)
	}
	for _, f := range c.filters {
		if err := topics.ValidateFilter(f); err != nil {
			return fmt.Errorf("shoal: WithSubscription %q: %q: %w", c.name, f, err)
		}
	}
	if err := inventory.CheckOwnFilters(c.filters, hasStreams); err != nil {
		return fmt.Errorf("shoal: WithSubscription %q: %w", c.name, err)
	}
	return nil
}

// SetAside returns the error with which the function of [WithSubscription] makes its message a dead
// letter, for example because the payload is invalid. The messages behind it go on. The error may
// be wrapped, and has no special meaning anywhere else.
//
// The reason is for the operator. Dead letters are counted by its text before the first colon that
// is followed by a space and a quotation mark, so put what differs for each message there.
//
// The dead letters of the subscription NAME are kept like those of a bridge with the name
// "subscription/NAME"; see [DeadLetterQuery] and [WithDeadLetterLimits]. Only
// [Broker.ResendDeadLetters] gives one to the function again, with the same [Message.ID] and
// [Message.Time], and to nobody else. It is removed when the function has handled it.
func SetAside(reason string) error {
	return &inproc.SetAsideError{Reason: cmp.Or(reason, "the handler gives no reason")}
}

func (c *consumer) toEngine() consumers.Config {
	return consumers.Config{
		Name: c.name, Filters: c.filters,
		Handle: func(ctx context.Context, m engine.Message, d *inproc.Delivery) error {
			return c.handle(ctx, deliveredMessage(&m, d))
		},
	}
}

// deliveredMessage returns a message that the program acknowledges through d.
func deliveredMessage(m *engine.Message, d *inproc.Delivery) Message {
	public := publicMessage(m)
	public.delivery = d
	return public
}
