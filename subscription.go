package shoal

import (
	"context"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// SubscribeOptions are the options of [Broker.Subscribe]. The zero value means QoS 0 and
// default limits.
type SubscribeOptions struct {
	// QoS is the maximum QoS of the messages. With a Name it is at least 1, because a session keeps
	// no message of QoS 0.
	QoS packets.QoS
	// Buffer and BufferBytes limit the messages that wait for Next, by number and by size. Defaults
	// 1,024 and 16 MiB. A message that does not fit is dropped, with the reason queue_full, and
	// Next returns ErrQueueFull in its place. If Limits.WhenFull is QueueWait, the broker slows
	// down the publishers of QoS 1 and 2 instead, as long as the application continues to call
	// Next. An empty buffer accepts a message of any size. Retained messages for new filters do not
	// need the buffer.
	Buffer      int
	BufferBytes int
	// RetainHandling and RetainAsPublished have the same meaning as in a SUBSCRIBE packet.
	RetainHandling    byte
	RetainAsPublished bool
	// Name makes the subscription durable: it gets a persistent session like that of a client.
	// After a restart, or on another node of the cluster, it continues with the messages that have
	// arrived in the meantime. Messages that are published with QoS 0 arrive only while it is open.
	// Limits.QueuedMessages and QueuedBytes apply to its queue, which applies backpressure when it
	// is full, even while the subscription is closed. A Name consists of letters, digits and the
	// characters - _ . The broker needs persistent storage; see [WithMemoryOnly].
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
	// AcknowledgeByHand turns on manual acknowledgement. It keeps each message of QoS 1 and 2 in
	// the session until the application calls Message.Acknowledge or Message.Refuse. Next returns
	// no more messages than Buffer, BufferBytes, Limits.InFlight and Limits.InFlightBytes allow
	// before that. By default Next acknowledges each message. AcknowledgeByHand needs a Name.
	AcknowledgeByHand bool
	// Expiry is how long the session of a Name is kept while there is no subscription with that
	// Name. By default it does not expire.
	Expiry time.Duration
	// SkipWhenFull is for an application that only observes the traffic. A message that does not
	// fit into the buffer is left out: no publisher is slowed down, and it counts in
	// Subscription.Skipped and not as dropped. It needs a non-durable subscription, and has no
	// effect on shared filters.
	SkipWhenFull bool
}

// Subscription receives messages for the application. [Broker.Subscribe] makes
// one.
type Subscription struct {
	b     *Broker
	inner any // see partsOf
	name  string
	// removed keeps a second Remove from deleting the session of a later subscription.
	removed atomic.Bool
	// listed is the list in the status. It is nil unless the subscription is there.
	listed interface{ Remove(inner any, name string) }
}

// namedOf returns nil for a non-durable subscription.
func namedOf(l *Subscription) *inproc.Subscription {
	named, _ := l.inner.(*inproc.Subscription)
	return named
}

// unnamedOf is for a non-durable subscription.
func unnamedOf(l *Subscription) *engine.LocalSubscription {
	return l.inner.(*engine.LocalSubscription)
}

// Subscribe subscribes the application to one or more TopicFilters, which may be
// "$share/group/filter". When it returns, the subscription is active on all nodes of the cluster,
// and receives every message that is published from then on. Close it when it is no longer needed.
// Until then, its shared groups are closed for clients; see [AdmitToGroup].
//
// A filter for which no message could ever come is [ErrInvalidArgument]. One that starts with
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
		return nil, errs.Invalidf("shoal: Subscribe: filters is empty; name at least one")
	}
	if opts.Name != "" {
		if opts.SkipWhenFull {
			return nil, errs.Invalidf("shoal: Subscribe: a durable subscription (one with a Name) keeps its messages; leave out Name or SkipWhenFull")
		}
		if err := naming.ValidateName(opts.Name); err != nil {
			return nil, errs.Invalidf("shoal: Subscribe: Name %q: %w", opts.Name, err)
		}
		if err := partsOf(b).cfg.needPlace("Subscribe", "the subscription "+opts.Name); err != nil {
			return nil, err
		}
		o := inproc.Options{SubscribeOptions: engine.SubscribeOptions(opts)}
		clientID := engine.ReservedPrefix + opts.Name
		sub, err := inproc.Subscribe(ctx, partsOf(b).engine, clientID, filters, o)
		if err != nil {
			return nil, publicError(err)
		}
		return &Subscription{b: b, inner: sub, name: opts.Name}, nil
	}
	if opts.AcknowledgeByHand || opts.Expiry != 0 {
		return nil, errs.Invalidf("shoal: Subscribe: AcknowledgeByHand and Expiry need a Name: only a session keeps messages")
	}
	sub, err := partsOf(b).engine.Subscribe(ctx, filters, engine.SubscribeOptions(opts))
	if err != nil {
		return nil, publicError(err)
	}
	return &Subscription{b: b, inner: sub}, nil
}

// Next waits for the next message, until ctx ends. Only one goroutine at a time may call it.
//
// A non-durable subscription returns [ErrQueueFull] at the point where it has missed messages. The
// next call continues after the gap.
//
// After Close it returns the remaining messages, and then [ErrClosed]. A durable subscription
// returns an error as soon as it has ended; the remaining messages stay in its session. It returns
// no message while this node is not serving, because another node may have taken over.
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

// Remove closes the subscription, if it is still open. If it has a Name, Remove then deletes its
// session with all messages in it, and returns when that is stored. It may be called more than
// once.
//
// The error is [ErrTakenOver] while another subscription with the same Name is open, and
// [ErrClosed] after [Broker.Shutdown] has started. After an error the session may still collect
// messages; call Remove again, or [Broker.DeleteConsumer].
func (l *Subscription) Remove() error {
	if err := l.Close(); err != nil || namedOf(l) == nil || l.removed.Load() {
		return err
	}
	if err := namedOf(l).Remove(partsOf(l.b).inspector.DeleteOwnSession); err != nil {
		return inspectError(err)
	}
	l.removed.Store(true)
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
		l.listed.Remove(l.inner, l.name)
	}
}

// checkFilters returns an error for each valid TopicFilter for which the application could never
// get a message.
func (b *Broker) checkFilters(filters []string) error {
	return inventory.CheckOwnFilters(filters, partsOf(b).hooks.hasStreams())
}

func (h *hooks) hasStreams() bool { return slices.Contains(h.reserved, naming.StreamLevel) }
