package shoal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/operate/consumers"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// SubscribeOptions are the options of [Broker.Subscribe]. The zero value means QoS 0 and
// default limits.
type SubscribeOptions struct {
	QoS packets.QoS
	// Buffer and BufferBytes limit the messages that wait for Next, by number and by size.
	// Defaults 1,024 and 16 MiB. A message that does not fit is dropped, with the reason
	// queue_full, and Next returns ErrQueueFull in its place. If Limits.WhenFull is QueueWait, the
	// broker slows down the publishers of QoS 1 and 2 instead, as long as the program continues to
	// call Next. An empty buffer accepts a message of any size. Retained messages for new filters
	// do not need the buffer.
	Buffer      int
	BufferBytes int
	// RetainHandling and RetainAsPublished have the same meaning as in a SUBSCRIBE packet.
	RetainHandling    byte
	RetainAsPublished bool
	// Name gives the subscription a persistent session like that of a client. After a restart,
	// or on another node of the cluster, it continues with the messages that have arrived in
	// the meantime. Messages of QoS 0 arrive only while the subscription is open.
	// Limits.QueuedMessages and QueuedBytes apply to its queue, which refuses publishers when it is
	// full, also while the subscription is closed. A Name consists of letters, digits and the
	// characters - _ . The broker needs a place for its data; see [WithMemoryOnly].
	//
	// In a cluster only one subscription with the same Name is active at a time; Subscribe waits
	// until this one is. When another one takes over, Next returns ErrTakenOver. When this node
	// leaves the cluster, Next returns ErrNotServing. In both cases, messages that were not
	// acknowledged are delivered again. If the node fails, those that were acknowledged last may be
	// delivered again too, even at QoS 2.
	//
	// If the session has filters of an earlier subscription that are not among the new ones,
	// they are removed.
	Name string
	// AcknowledgeByHand keeps each message of QoS 1 and 2 in the session until the program
	// calls Message.Acknowledge or Message.Refuse. Next returns no more messages than Buffer
	// and BufferBytes allow before that. By default Next acknowledges each message.
	// AcknowledgeByHand needs a Name, and raises a QoS of 0 to 1.
	AcknowledgeByHand bool
	// Expiry is how long the session of a Name is kept while there is no subscription with that
	// Name. By default it does not expire.
	Expiry time.Duration
	// SkipWhenFull is for a program that only looks at the traffic. A message that does not fit
	// into the buffer is left out: no publisher is slowed down, and it counts in
	// Subscription.Skipped and not as dropped. It needs a subscription without a Name, and has no
	// effect on shared filters.
	SkipWhenFull bool
}

// Subscription receives messages for the program. [Broker.Subscribe] makes one.
type Subscription struct {
	inner  any                            // see partsOf
	listed interface{ Remove(inner any) } // the list in the status; nil unless it is there
}

// namedOf returns nil for a subscription without a Name.
func namedOf(l *Subscription) *inproc.Subscription {
	named, _ := l.inner.(*inproc.Subscription)
	return named
}

// unnamedOf is for a subscription without a Name.
func unnamedOf(l *Subscription) *engine.LocalSubscription {
	return l.inner.(*engine.LocalSubscription)
}

// Subscribe subscribes the program to one or more TopicFilters, which may be
// "$share/group/filter". When it returns, the subscription is active on all nodes of the
// cluster, and receives every message that is published from then on. Close it when it is no
// longer needed. Until then, its shared groups are closed for clients; see [AdmitToGroup].
//
// A filter for which no message could ever come is [ErrInvalidArgument]. One that begins with
// "$stream/" is such a filter if the broker has streams; package streams reads these.
func (b *Broker) Subscribe(ctx context.Context, filters []string,
	opts SubscribeOptions,
) (*Subscription, error) {
	if err := b.checkFilters(filters); err != nil {
		return nil, err
	}
	sub, err := b.subscribe(ctx, filters, opts)
	if err == nil && !opts.SkipWhenFull {
		list := &partsOf(b).program.Subscriptions
		list.Add(sub.inner, opts.Name, filters)
		sub.listed = list
	}
	return sub, err
}

func (b *Broker) subscribe(ctx context.Context, filters []string, opts SubscribeOptions,
) (*Subscription, error) {
	if err := partsOf(b).engine.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	if err := b.refuseOnWitness(); err != nil {
		return nil, err
	}
	if len(filters) == 0 {
		return nil, errors.New("shoal: Subscribe: filters is empty; name at least one")
	}
	if opts.Name != "" {
		if opts.SkipWhenFull {
			return nil, errors.New("shoal: Subscribe: a subscription with a Name keeps its messages; leave out Name or SkipWhenFull")
		}
		if err := validateName(opts.Name); err != nil {
			return nil, fmt.Errorf("shoal: Subscribe: Name %q: %w", opts.Name, err)
		}
		if err := partsOf(b).cfg.needPlace("Subscribe", "the subscription "+opts.Name); err != nil {
			return nil, err
		}
		if opts.AcknowledgeByHand {
			opts.QoS = max(opts.QoS, 1) // a session keeps no message of QoS 0
		}
		o := inproc.Options{SubscribeOptions: engine.SubscribeOptions(opts)}
		clientID := engine.ReservedPrefix + opts.Name
		sub, err := inproc.Subscribe(ctx, partsOf(b).engine, clientID, filters, o)
		if err != nil {
			return nil, publicError(err)
		}
		return &Subscription{inner: sub}, nil
	}
	if opts.AcknowledgeByHand || opts.Expiry != 0 {
		return nil, errors.New("shoal: Subscribe: AcknowledgeByHand and Expiry need a Name: only a session keeps messages")
	}
	sub, err := partsOf(b).engine.Subscribe(ctx, filters, engine.SubscribeOptions(opts))
	if err != nil {
		return nil, publicError(err)
	}
	return &Subscription{inner: sub}, nil
}

// validateName reports what is wrong with the Name of a subscription or a bridge.
func validateName(name string) error {
	if name == "" || len(name) > 128 {
		return fmt.Errorf("it has %d bytes; use 1 to 128", len(name))
	}
	for _, r := range name {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_',
			r == '.':
		default:
			return fmt.Errorf("it contains %q; use letters, digits, and the characters - _ . alone",
				r)
		}
	}
	return nil
}

// Next waits for the next message, until ctx ends. Only one goroutine at a time may call it.
//
// A subscription without a Name returns [ErrQueueFull] where it has missed messages. The next call
// goes on behind that gap.
//
// After Close it returns the remaining messages, and then [ErrClosed]. A subscription with a
// Name returns an error as soon as it has ended; the remaining messages stay in its session. It
// returns no message while this node does not serve, because another node may have taken over.
func (l *Subscription) Next(ctx context.Context) (Message, error) {
	if namedOf(l) == nil {
		m, err := unnamedOf(l).Next(ctx)
		return publicMessage(&m), publicError(err)
	}
	m, delivery, err := namedOf(l).Next(ctx)
	public := publicMessage(&m)
	if delivery != nil {
		public.delivery = delivery
	}
	return public, publicError(err)
}

// All returns an iterator over the messages of the subscription:
//
//	for m, err := range sub.All(ctx) {
//		if err != nil {
//			return err
//		}
//		…
//	}
//
// err is nil for each message. If [Subscription.Next] fails, the loop gets its error once, and
// ends. After Close the loop ends without an error.
func (l *Subscription) All(ctx context.Context) iter.Seq2[Message, error] {
	return func(yield func(Message, error) bool) {
		for {
			m, err := l.Next(ctx)
			if err == ErrClosed { //nolint:errorlint // Next returns it as it is after Close
				return
			}
			if !yield(m, err) || err != nil {
				return
			}
		}
	}
}

// Each calls fn for each message, one after another, on the calling goroutine. It returns nil
// after Close, or the error of [Subscription.Next], such as that of ctx.
func (l *Subscription) Each(ctx context.Context, fn func(Message)) error {
	for m, err := range l.All(ctx) {
		if err != nil {
			return err
		}
		fn(m)
	}
	return nil
}

// Skipped returns how many messages were left out so far; see SubscribeOptions.SkipWhenFull.
func (l *Subscription) Skipped() uint64 {
	if namedOf(l) != nil {
		return 0
	}
	return unnamedOf(l).Skipped()
}

// Remove closes a subscription with a Name and deletes its session, with all messages in it.
func (l *Subscription) Remove() error {
	l.unlist()
	if namedOf(l) == nil {
		return unnamedOf(l).Close()
	}
	namedOf(l).Remove()
	return nil
}

// Close ends the subscription. If it has a Name, its session is kept. Close may be called more
// than once.
func (l *Subscription) Close() error {
	l.unlist()
	if namedOf(l) == nil {
		return unnamedOf(l).Close()
	}
	return namedOf(l).Close()
}

func (l *Subscription) unlist() {
	if l.listed != nil {
		l.listed.Remove(l.inner)
	}
}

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

// checkFilters returns an error for each valid TopicFilter for which the program could never get a
// message.
func (b *Broker) checkFilters(filters []string) error {
	return inventory.CheckOwnFilters(filters, partsOf(b).hooks.hasStreams())
}

func (h *hooks) hasStreams() bool { return slices.Contains(h.reserved, streamname.Level) }
