package shoal

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/topics"
)

// WithSubscription creates a durable subscription that calls handle for each message that matches
// the filters. The calls are made one after another, and on one node at a time. If all filters are
// shared, as in "$share/group/filter", all nodes work in parallel instead, each on one message, and
// the order is not preserved.
//
// A function that takes 5 ms therefore handles 200 messages a second. For higher throughput, pass
// [ConcurrentByTopic] or [ConcurrentByPublisher], or use [WithBatchSubscription].
//
// The subscription has one queue for the whole cluster (see Name in [SubscribeOptions]), and runs
// as a [Service]. Clients, bridges and [Broker.Publish] wait until it exists. Configure the same
// subscription on all nodes. During a rolling update that changes the filters, handle gets only the
// messages that its own filters match, and no message is lost that both versions match.
//
// A QoS 1 or 2 message is acknowledged when handle returns nil. After an error or a panic, handle
// gets the same message again, on another node if it keeps failing. The status then reports a
// problem, and later messages may wait. So return [SetAside] for a message that cannot be handled,
// which keeps it as a dead letter. To drop it instead, call [Message.Refuse] and return nil. After
// a failure, a message may come a second time, with the same [Message.ID].
//
// A full queue applies backpressure to publishers, as with [WithRefuseWhenFull]. handle gets the
// broker from [BrokerOf]. If it publishes, it should pass ctx, or a context derived from it. Its
// messages are then accepted even if a queue or a tenant is at its limit, so that the queue can
// drain. ctx may end as soon as handle has returned.
//
// A node that is not serving starts no call, and cancels the ctx of a running call before another
// node takes over. handle must stop then, or its result may overwrite that of a later message.
//
// # When handle fails or hangs
//
// After three failures, another node takes over. After 30 seconds without a result, the status
// names the node and the topic; the message waits until handle returns or that node stops. Two
// calls can overlap for a moment if the link breaks between the node with the session and the node
// that runs the handler.
//
// With shared filters, the node with the session sends each message to an idle node. A node on
// which handle fails pauses for up to 5 seconds. Other messages overtake one that fails on all
// nodes, until 128 messages or 16 MiB are stuck. If the node with the session fails, all nodes wait
// for its failover. If it stops, calls on other nodes get 10 seconds to finish. With [SharedSticky]
// or [SharedByClient], one node works at a time, and the status warns.
//
// # Publishing at a limit
//
// A full queue and [WithBacklogLimit] reserve at least 32 MiB for the messages of handle. With an
// unrelated context, Publish fails at these limits with Quota exceeded. If handle returns that
// error, every Publish on this node may use the reserve for five minutes while handle runs. Publish
// still fails when the reserve is used up, or the disk, the store or the memory is full. A device's
// answer to [Broker.Request] has no reserve, so the device should answer with QoS 0.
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
// version matches becomes a dead letter. After a subscription is renamed or removed on all nodes,
// its session goes on collecting messages, but drops them when it is full and no longer slows
// publishers down. The status warns until [Broker.DeleteConsumer] deletes "subscription/NAME".
func WithSubscription(name string, filters []string,
	handle func(ctx context.Context, m Message) error, opts ...HandlerOption,
) Option {
	sub := newConsumer(name, filters, false, opts)
	sub.handleOne = handle
	return func(c *config) { c.consumers = append(c.consumers, sub) }
}

// WithBatchSubscription is [WithSubscription] for a function that handles a batch of messages in
// one call, for example to store them with one INSERT. A batch has 1 to 500 messages, and waits up
// to 10 ms to fill; see [MaxBatch]. handle may keep or change the slice.
//
// All messages of a batch are acknowledged when handle returns nil. After an error or a panic, the
// same batch comes again. After a restart or a failover, its messages may come in other batches,
// each with the same [Message.ID].
//
// For a message that cannot be handled, call [Message.SetAside], and go on with the others. If
// handle returns [SetAside] instead, the broker splits the batch in half and retries each half,
// until it has isolated the message. Only that message then becomes a dead letter.
//
// A subscription keeps its queue if a new version of the program changes between the two forms.
func WithBatchSubscription(name string, filters []string,
	handle func(ctx context.Context, batch []Message) error, opts ...HandlerOption,
) Option {
	sub := newConsumer(name, filters, true, opts)
	sub.handleBatch = handle
	return func(c *config) { c.consumers = append(c.consumers, sub) }
}

// HandlerOption is an option of [WithSubscription], [WithBatchSubscription], and the handlers of
// package streams. A later option replaces an earlier one of its kind.
type HandlerOption func(*handlerOptions)

type handlerOptions = inproc.HandlerOptions

// ConcurrentByTopic lets up to 1,024 calls of a handler run at a time. Messages with the same topic
// keep their order, and are never in two calls at once. After a failover, the last messages of a
// topic may come again, in their order.
//
// If all filters are shared, each node runs that many calls, and each topic still keeps its order.
// To make that possible, the subscription takes all messages, and leaves none to other members of
// the group.
//
// While a call fails or hangs, only the later messages of its topics wait, which for a batch means
// all topics in that batch. All messages wait once 1,024 or more have piled up in that way, or 128
// or more calls keep failing.
func ConcurrentByTopic(calls int) HandlerOption {
	return func(o *handlerOptions) { o.Calls, o.Key = calls, inproc.ByTopic }
}

// ConcurrentByPublisher is [ConcurrentByTopic] for messages with the same [Message.Publisher], such
// as those of a device with several topics. The application itself counts as one publisher.
func ConcurrentByPublisher(calls int) HandlerOption {
	return func(o *handlerOptions) { o.Calls, o.Key = calls, inproc.ByPublisher }
}

// MaxBatch sets the maximum number of messages in a batch, up to 10,000, and how long a batch waits
// to fill, up to 10 seconds. With a wait of 0, a batch has the messages that are already waiting. A
// batch of several messages also ends at 4 MiB.
func MaxBatch(messages int, wait time.Duration) HandlerOption {
	return func(o *handlerOptions) { o.BatchSize, o.BatchWait = messages, wait }
}

// MaxAttempts makes a message a dead letter when the handler has failed on it that many times; see
// [SetAside]. By default there is no limit, so that a database outage does not dead-letter any
// messages. The pause between two attempts doubles from 0.1 to 5 seconds. The count starts again
// after a restart or a failover.
//
// When a batch has used its attempts, each half of it gets one more attempt at once, and so on.
// Only a message that also fails alone becomes a dead letter. If 32 messages in a row fail alone,
// or the whole batch does, the broker suspects an outage: one of them becomes a dead letter after
// each pause, and the others are tried again.
func MaxAttempts(n int) HandlerOption {
	return func(o *handlerOptions) { o.Attempts = n }
}

// MaxQueued gives the queue of a subscription limits of its own, in place of Limits.QueuedMessages
// and QueuedBytes. A value of 0 keeps the broker's limit. The handler of a stream has no queue, and
// refuses this option. Other nodes learn of a full queue with a delay; see [WithRefuseWhenFull].
func MaxQueued(messages, bytes int) HandlerOption {
	return func(o *handlerOptions) { o.QueuedMessages, o.QueuedBytes = messages, bytes }
}

// consumer has the arguments of WithSubscription or WithBatchSubscription.
type consumer struct {
	name        string
	filters     []string
	handleOne   func(context.Context, Message) error
	handleBatch func(context.Context, []Message) error
	options     handlerOptions
	mistake     error // in the options
}

func newConsumer(name string, filters []string, takesBatches bool, opts []HandlerOption) *consumer {
	c := &consumer{name: name, filters: slices.Clone(filters)}
	c.options, c.mistake = inproc.NewHandlerOptions(takesBatches, opts)
	return c
}

func (c *consumer) validate(hasStreams bool) error {
	if c.mistake != nil {
		return fmt.Errorf("shoal: WithSubscription %q: %w", c.name, c.mistake)
	}
	if c.handleOne == nil && c.handleBatch == nil || len(c.filters) == 0 {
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

// SetAside returns the error with which the function of [WithSubscription] dead-letters its
// message, for example because the payload is invalid. Delivery continues with the next message.
// The error may be wrapped, and has no special meaning anywhere else.
//
// The reason is shown to the operator. Dead letters are grouped by the text before the first colon
// that is followed by a space and a quotation mark, so put details that differ between messages
// after that colon.
//
// The dead letters of the subscription NAME are kept like those of a bridge with the name
// "subscription/NAME"; see [DeadLetterQuery] and [WithDeadLetterLimits]. Only
// [Broker.ResendDeadLetters] gives one to the function again, with the same [Message.ID] and
// [Message.Time], and to nobody else. It is removed when the function has handled it. It comes
// after newer messages, and stays a dead letter if the function dead-letters it again or refuses
// it, or if the filters no longer match it. A new letter also counts as dropped with the reason
// refused, and no notice of it is published.
func SetAside(reason string) error {
	return &inproc.SetAsideError{Reason: cmp.Or(reason, noReason)}
}

const noReason = "the handler gives no reason"

// SetAside makes one message of a batch a dead letter, as the function [SetAside] describes, if the
// handler then returns nil. After an error the message comes again with its batch. SetAside has an
// effect only during the call of the handler that has got the message.
//
//go:noinline
func (m *Message) SetAside(reason string) {
	if d := deliveryOf(m); d != nil {
		d.SetAside(cmp.Or(reason, noReason))
	}
}

func adaptConsumer(c *consumer) wiring.ConsumerConfig {
	return wiring.ConsumerConfig{
		Name: c.name, Filters: c.filters, Options: c.options,
		Handle: func(ctx context.Context, items []*inproc.Item) error {
			if c.handleOne != nil {
				return c.handleOne(ctx, deliveredMessage(items[0].Message, &items[0].Delivery))
			}
			batch := make([]Message, len(items))
			for i, it := range items {
				batch[i] = deliveredMessage(it.Message, &it.Delivery)
			}
			return c.handleBatch(ctx, batch)
		},
	}
}

// deliveredMessage returns a message that the application acknowledges through d. It takes m by
// value, because a pointer would move each message that package streams passes to the heap.
func deliveredMessage(m engine.Message, d *inproc.Delivery) Message {
	public := publicMessage(&m)
	public.delivery = d
	return public
}
