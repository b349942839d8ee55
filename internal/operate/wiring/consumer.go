package wiring

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// ConsumerConfig describes a Consumer.
type ConsumerConfig struct {
	Name string
	// Filters are those of the session. With a Feed, they only describe it for the status.
	Filters []string
	Handle  inproc.Handler
	Options inproc.HandlerOptions
	Hold    *inproc.Hold // may be nil
	Feed    Feed         // may be nil
}

// Feed has messages that are not in the consumer's session.
type Feed interface {
	// Run offers the messages to a subscription, until ctx ends. The session keeps its filters.
	Run(ctx context.Context, sub *inproc.Subscription)
	// Reads returns the stream and the topics. The tenant is "+" for all.
	Reads() naming.StreamFilter
	// Lag returns the age of the oldest message that is offered, and has not been handled.
	Lag() time.Duration
	// Problem returns the rest of a sentence about the consumer, or "".
	Problem() string
}

// Consumer is a function with its session.
type Consumer struct {
	ConsumerConfig
	b       *engine.Broker
	worker  *inproc.Worker
	letters *letters
}

func isShared(filter string) bool { return strings.HasPrefix(filter, "$share/") }

// spreadsByKey reports whether all nodes work at once, and keep the order for each key. The session
// then joins no group, because a group reorders the messages of a member that leaves or moves.
func (c *Consumer) spreadsByKey() bool {
	isPlain := func(filter string) bool { return !isShared(filter) }
	return c.Options.Key != inproc.NoKey && !slices.ContainsFunc(c.Filters, isPlain)
}

// whyOrdered returns why the messages must keep their order, or "" if all nodes may work at once.
func (c *Consumer) whyOrdered() string {
	if c.spreadsByKey() {
		return ""
	}
	for _, f := range c.Filters {
		if !isShared(f) {
			return fmt.Sprintf("%.200q is not shared: give it a subscription of its own", f)
		}
		if s := c.b.StrategyOf(f); s == sharing.Sticky || s == sharing.ByClient {
			return fmt.Sprintf("the strategy of %.200q keeps the order: see WithSharedStrategy", f)
		}
	}
	return ""
}

// Run is the Run of the consumer's shoal.Service. When Shutdown starts, it returns by itself after
// the running handlers. The end of ctx interrupts these.
func (c *Consumer) Run(ctx context.Context, report func(error)) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	working, stop := context.WithCancel(ctx)
	wg.Go(func() {
		c.worker.Run(ctx)
		stop()
	})
	filters, o := c.subscription()
	dispatch := func(turn context.Context, sub *inproc.Subscription) error {
		defer report(nil) // the node that has the session next reports for itself
		stopFeed := c.startFeed(ctx, sub)
		defer stopFeed()
		stopLetters := c.letters.start(sub)
		defer stopLetters()
		d := inproc.Dispatcher{
			Worker: c.worker, Subscription: sub, Report: report,
			Spread: c.b.Cluster() != nil && c.whyOrdered() == "",
		}
		return d.Run(turn, ctx)
	}
	err := inproc.WhileSubscribed(working, c.b, filters, o, dispatch)
	if c.b.Running() != nil {
		<-working.Done() // the handler may have a message from another node
		return errs.ErrClosed
	}
	return err
}

// subscription returns the filters and the options of the session.
func (c *Consumer) subscription() (filters []string, o inproc.Options) {
	o = inproc.Options{Hold: c.Hold, KeepsFilters: c.Feed != nil, IsDeclared: c.Feed == nil}
	// With QoS 2 the session recognises a message that its publisher repeats after a failover.
	o.SubscribeOptions = engine.SubscribeOptions{
		Name: c.Name, QoS: 2, RetainHandling: 1, AcknowledgeByHand: true,
		Buffer: c.Options.Window(), BufferBytes: inproc.WindowBytes,
	}
	messages, bytes := c.Options.QueuedMessages, c.Options.QueuedBytes
	if messages > 0 || bytes > 0 {
		o.OwnLimits = &limits.Client{QueuedMessages: messages, QueuedBytes: bytes}
	}
	switch {
	case c.Feed != nil:
		return nil, o
	case c.spreadsByKey():
		o.RetainHandling = 2 // a shared filter gets no retained messages
		return inproc.WithoutGroups(c.Filters), o
	}
	return c.Filters, o
}

// startFeed runs the Feed, if there is one, until stop is called.
func (c *Consumer) startFeed(ctx context.Context, sub *inproc.Subscription) (stop func()) {
	if c.Feed == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.Feed.Run(ctx, sub) })
	return func() {
		cancel()
		wg.Wait()
	}
}
