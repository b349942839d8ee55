package shoal

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/operate/inspect"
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

// newWorkers returns a Worker for each consumer, by its name.
func newWorkers(e *engine.Broker, consumers []*consumer) map[string]*inproc.Worker {
	workers := make(map[string]*inproc.Worker)
	for _, c := range consumers {
		handle := func(ctx context.Context, m engine.Message, d *inproc.Delivery) error {
			public := publicMessage(&m)
			public.delivery = d
			return c.handle(ctx, public)
		}
		workers[c.name] = inproc.NewWorker(e, c.name, c.filters, handle)
	}
	return workers
}

func isSharedFilter(filter string) bool { return strings.HasPrefix(filter, "$share/") }

// whyOrdered returns why the messages must keep their order, or "" if all nodes may work at once.
func (c *consumer) whyOrdered(b *Broker) string {
	for _, f := range c.filters {
		if !isSharedFilter(f) {
			return fmt.Sprintf("%.200q is not shared: give it a subscription of its own", f)
		}
		s := partsOf(b).engine.StrategyOf(f)
		if s == sharing.Sticky || s == sharing.ByClient {
			return fmt.Sprintf("the strategy of %.200q keeps the order: see WithSharedStrategy", f)
		}
	}
	return ""
}

// marker returns a filter to which nobody publishes. A node of release 0.7 serves no client until
// it knows a route for it.
func (c *consumer) marker() string { return engine.ReservedPrefix + "subscribed/" + c.name }

// run is the Run of the consumer's Service. When Shutdown begins, it returns by itself after the
// running handlers. The end of ctx interrupts these.
func (c *consumer) run(ctx context.Context, b *Broker, report func(error)) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	clustered := partsOf(b).engine.Cluster() != nil
	worker := partsOf(b).workers[c.name]
	working, stop := context.WithCancel(ctx)
	wg.Go(func() {
		worker.Run(ctx)
		stop()
	})
	// With QoS 2 the session recognises a message that its publisher repeats after a failover.
	o := inproc.Options{Hold: partsOf(b).holds[c.name]}
	o.SubscribeOptions = engine.SubscribeOptions{
		Name: c.name, QoS: 2, RetainHandling: 1, AcknowledgeByHand: true,
	}
	filters := append(slices.Clip(c.filters), c.marker())
	dispatch := func(turn context.Context, s *Subscription) error {
		defer report(nil) // the node that has the session next reports for itself
		stopLetters := partsOf(b).letters[lettersName(c.name)].start(namedOf(s))
		defer stopLetters()
		d := inproc.Dispatcher{
			Worker: worker, Subscription: namedOf(s), Report: report,
			Spread: clustered && c.whyOrdered(b) == "",
		}
		return d.Run(turn, ctx)
	}
	err := b.whileSubscribed(working, filters, o, dispatch)
	if partsOf(b).engine.Running() != nil {
		<-working.Done() // the handler may have a message from another node
		return ErrClosed
	}
	return err
}

// describeConsumers adds the trouble of this node's handlers, and the queues that nobody reads.
func describeConsumers(b *Broker, w *inspect.Wiring) {
	p := partsOf(b)
	where := p.services.where()
	for _, c := range p.cfg.consumers {
		st := p.workers[c.name].Status()
		handler := "the handler of the subscription " + c.name + where
		if running := st.Running(); running >= stallTime {
			w.Problems = append(w.Problems, fmt.Sprintf("%s has not returned for %v from a message on "+
				"%.200q: restart the program there, and give the handler a time limit", handler,
				running.Round(time.Second), st.Topic))
		}
		if p.engine.Cluster() == nil {
			continue
		}
		if st.Err != nil && time.Since(st.FailedAt) < time.Minute {
			w.Warnings = append(w.Warnings, fmt.Sprintf("%s has failed in its last call: %s", handler,
				p.services.forStatus(st.Err.Error())))
		}
		if why := c.whyOrdered(b); why != "" && slices.ContainsFunc(c.filters, isSharedFilter) {
			w.Warnings = append(w.Warnings, fmt.Sprintf("the subscription %s runs on one node at a "+
				"time, because %s", c.name, why))
		}
	}
	for _, q := range p.engine.NamedQueues() {
		if !q.Open && q.Messages > 0 && p.workers[q.Name] == nil {
			w.Warnings = append(w.Warnings, fmt.Sprintf("the subscription %s%s has %d messages, and "+
				"nothing reads them: subscribe with that name again, or delete the session %s", q.Name,
				where, q.Messages, engine.ReservedPrefix+q.Name))
		}
	}
}

// Handlers implements inventory.Source.
func (s inventorySource) Handlers() (list []metrics.Handler) {
	for name, worker := range partsOf(s.services.b).workers {
		st := worker.Status()
		letters := partsOf(s.services.b).letters[lettersName(name)].describe()
		list = append(list, metrics.Handler{
			Name: name, Running: st.Running(), Failures: st.Failures,
			Letters: metrics.Letters{
				Name: letters.Name, SetAside: letters.SetAside, Kept: letters.DeadLetters,
				Bytes: letters.DeadLetterBytes,
			},
		})
	}
	return list
}

// NamedQueues implements inventory.Source.
func (s inventorySource) NamedQueues() []metrics.NamedQueue { return s.engine.NamedQueues() }
