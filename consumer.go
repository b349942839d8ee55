package shoal

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/topics"
)

// WithSubscription gives handle each message that matches the filters, one after another and on one
// node at a time. It is a subscription with a Name (see [SubscribeOptions]) that exists before the
// first client is served, and runs as a [Service]. Give all nodes the same.
//
// A message of QoS 1 or 2 is acknowledged when handle returns nil. After an error or a panic, the
// status has a problem, and handle gets the same message again while the later ones wait. So call
// [Message.Refuse] and return nil for a message that can never be handled. After a failure, a
// message may come a second time, with the same [Message.ID].
//
// A full queue refuses further messages, as with [WithRefuseWhenFull].
func WithSubscription(name string, filters []string,
	handle func(ctx context.Context, m Message) error,
) Option {
	return func(c *config) {
		c.consumers = append(c.consumers, &consumer{name, slices.Clone(filters), handle})
		c.refusing = append(c.refusing, name)
	}
}

// consumer has the arguments of WithSubscription.
type consumer struct {
	name    string
	filters []string
	handle  func(context.Context, Message) error
}

func (c *consumer) validate() error {
	if c.handle == nil || len(c.filters) == 0 {
		return fmt.Errorf("shoal: WithSubscription %q: it needs a filter and a function", c.name)
	}
	for _, f := range c.filters {
		if err := topics.ValidateFilter(f); err != nil {
			return fmt.Errorf("shoal: WithSubscription %q: %q: %w", c.name, f, err)
		}
	}
	return nil
}

// marker returns a filter to which nobody publishes. The session subscribes to it last, so a node
// that knows its route also knows the other filters.
func (c *consumer) marker() string { return engine.ReservedPrefix + "subscribed/" + c.name }

// markerInterval is how often a node that holds its clients looks for the marker.
const markerInterval = 100 * time.Millisecond

// run is the Run of the consumer's Service.
func (c *consumer) run(ctx context.Context, b *Broker, report func(error)) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ready := sync.OnceFunc(func() { report(nil) })
	wg.Go(func() { // Subscribe does not return while another node has the session
		for syncx.Sleep(ctx, markerInterval) {
			if inproc.IsSubscribed(partsOf(b).engine, c.marker(), c.marker()) {
				ready()
				return
			}
		}
	})
	// With QoS 2 the session recognises a message that its publisher repeats after a failover.
	o := SubscribeOptions{Name: c.name, QoS: 2, RetainHandling: 1, AcknowledgeByHand: true}
	filters := append(slices.Clip(c.filters), c.marker())
	return b.whileSubscribed(ctx, filters, o, func(ctx context.Context, sub *Subscription) error {
		ready()
		defer report(nil) // the node that has the session next reports for itself
		return sub.Each(ctx, func(m Message) {
			err := guard.Retry(ctx, report, func() error { return c.try(ctx, b, m) })
			if err == nil {
				m.Acknowledge()
			}
		})
	})
}

func (c *consumer) try(ctx context.Context, b *Broker, m Message) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := guard.Call(partsOf(b).engine.Logger(), func() error { return c.handle(ctx, m) })
	if err != nil {
		return fmt.Errorf("messages wait behind one on %.200q: %w", m.TopicName, err)
	}
	return nil
}
