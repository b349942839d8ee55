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
// A full queue refuses further messages, as with [WithRefuseWhenFull]. handle gets the broker from
// [BrokerOf]. If it publishes, let it pass ctx, or a context derived from it. Its messages are then
// accepted although a queue or a tenant is at its limit, so that the queue can drain. ctx may end
// as soon as handle has returned.
//
// A node that does not serve begins no call, and ends the ctx of a running call before another node
// takes over. handle must stop then, or its result may overwrite that of a later message.
//
// # When handle fails or hangs
//
// After three failures, another node takes over. After 30 seconds without a result, the status
// names the node and the topic; the message waits until handle returns or that node stops. Two
// calls can overlap for a moment if the link breaks between the node with the session and the node
// that works for it.
//
// With shared filters, the node with the session sends each message to an idle node. A node on
// which handle fails pauses for up to 5 seconds. Other messages pass one that fails on all nodes,
// until 128 messages or 16 MiB are stuck. If the node with the session fails, all wait for its
// failover. If it stops, calls on other nodes get 10 seconds to finish. With [SharedSticky] or
// [SharedByClient], one node works at a time, and the status warns.
//
// # Publishing at a limit
//
// A full queue and [WithBacklogLimit] reserve at least 32 MiB for the messages of handle. With an
// unrelated context, Publish fails there with Quota exceeded. If handle returns that error, every
// Publish on this node may use the reserve for five minutes while handle runs. Publish still fails
// when the reserve is used up, or the disk, the store or the memory is full. A device's answer to
// [Broker.Request] has no reserve, so let it answer with QoS 0.
//
// # During Shutdown
//
// [Broker.Shutdown] lets a running call finish. The ctx of the call ends after nine tenths of the
// time that Shutdown has, or after 30 seconds if it has no deadline. Meanwhile handle can use
// Publish and tables, but Request returns [ErrClosed].
//
// # Changing or removing it
//
// New filters apply when the node with the session has them. A waiting message that no running
// version matches becomes a dead letter. After a subscription is renamed or removed, its session
// goes on collecting messages, and the status warns until [Broker.DeleteConsumer] deletes
// "subscription/NAME".
//
// To work in batches, call [Broker.Subscribe] with a Name and AcknowledgeByHand in a Service
// instead. That session misses what is published before its first Subscribe.
func WithSubscription(name string, filters []string,
	handle func(ctx context.Context, m Message) error,
) Option {
	return func(c *config) {
		c.consumers = append(c.consumers,
			&consumer{name: name, filters: slices.Clone(filters), handle: handle})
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
// It comes after newer messages, and stays a dead letter if the function sets it aside again or
// refuses it, or if the filters no longer match it. A new letter also counts as dropped with the
// reason refused, and no notice of it is published.
func SetAside(reason string) error {
	return &inproc.SetAsideError{Reason: cmp.Or(reason, "the handler gives no reason")}
}

func adaptConsumer(c *consumer) consumers.Config {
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
