package rules

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
)

const (
	// window is how many messages may wait until their results are accepted.
	window = 4096
	// finishTime is how long a bridge that is stopped waits for that, so that the rules do not run
	// a second time for these messages.
	finishTime = 3 * time.Second
)

// runner is the bridge that runs the rules.
type runner struct{ e *Engine }

// Name implements shoal.Bridge.
func (*runner) Name() string { return bridgeName }

// Bind implements shoal.Bridge.
func (r *runner) Bind(h *shoal.BridgeHost) { r.e.node.Store(new(h.Node())) }

// Run implements shoal.Bridge.
func (r *runner) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, s, err := r.subscribe(ctx, h)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	defer r.e.running.Store(nil)
	r.e.running.Store(s)
	g, ctx := errgroup.WithContext(ctx)
	w := newWorker(r.e, h)
	g.Go(func() error { return w.work(ctx, sub) })
	g.Go(func() error { return w.acknowledge(ctx) })
	g.Go(func() error { return r.follow(ctx, h, s) })
	if h.Node() != "" {
		g.Go(func() error { return r.e.answer(ctx) })
	}
	return g.Wait()
}

// subscribe waits until this node has the session. It begins again when the rules change, because
// it would otherwise take the session over with old filters.
func (r *runner) subscribe(ctx context.Context, h *shoal.BridgeHost,
) (*shoal.Subscription, *set, error) {
	for {
		s := r.e.wanted.Load()
		current, cancel := context.WithCancel(ctx)
		go func() {
			select {
			case <-s.replaced:
				cancel()
			case <-current.Done():
			}
		}()
		// With QoS 2 the session recognises a message that its publisher repeats after a failover.
		sub, err := h.Subscribe(current, shoal.BridgeSubscription{
			Filters: s.filters, QoS: 2, Buffer: window, RetainAsPublished: true, SkipRetained: true,
			QueuedBytes: r.e.cfg.QueuedBytes,
		})
		outdated := current.Err() != nil
		cancel()
		if err == nil || !outdated || ctx.Err() != nil {
			return sub, s, err
		}
	}
}

// follow gives the session the filters of each new set, until ctx ends.
func (r *runner) follow(ctx context.Context, h *shoal.BridgeHost, s *set) error {
	for {
		select {
		case <-s.replaced:
		case <-ctx.Done():
			return ctx.Err()
		}
		next := r.e.wanted.Load()
		if !slices.Equal(next.filters, s.filters) {
			if err := h.SetFilters(ctx, next.filters); err != nil {
				return err
			}
		}
		s = next
		r.e.running.Store(s)
	}
}
