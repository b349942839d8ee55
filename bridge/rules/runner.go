package rules

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

const (
	// window is how many messages may wait until their results are accepted.
	window = 4096
	// finishTime is how long a bridge that is stopped waits for that, so that the rules do not run
	// a second time for these messages.
	finishTime = 3 * time.Second
	// A node that stands by passes over all filters whenever it starts to subscribe. So it pauses
	// for each filter before it starts again, and many changes in a row share one pass.
	pausePerFilter = 50 * time.Microsecond
	longestPause   = 250 * time.Millisecond
)

// runner is the bridge that runs the rules.
type runner struct{ e *Engine }

// Name implements shoal.Bridge.
func (*runner) Name() string { return bridgeName }

// Bind implements shoal.Bridge.
func (r *runner) Bind(h *shoal.BridgeHost) { r.e.node.Store(new(h.Node())) }

// Run implements shoal.Bridge.
func (r *runner) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, u, err := r.subscribe(ctx, h)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	defer r.e.running.Store(0)
	r.e.running.Store(u.revision)
	g, ctx := errgroup.WithContext(ctx)
	w := newWorker(r.e, h)
	g.Go(func() error { return w.work(ctx, sub) })
	g.Go(func() error { return w.acknowledge(ctx) })
	g.Go(func() error { return r.follow(ctx, u) })
	if h.Node() != "" {
		g.Go(func() error { return r.e.answer(ctx) })
	}
	return g.Wait()
}

// subscribe waits until this node has the session. It starts again when the rules change, because
// it would otherwise take the session over with old filters.
func (r *runner) subscribe(ctx context.Context, h *shoal.BridgeHost,
) (*shoal.Subscription, update, error) {
	for {
		u := r.e.filters.takeAll()
		current, cancel := context.WithCancel(ctx)
		go func() {
			select {
			case <-u.outdated:
				cancel()
			case <-current.Done():
			}
		}()
		// With QoS 2 the session recognises a message that its publisher repeats after a failover.
		sub, err := h.Subscribe(current, shoal.BridgeSubscription{
			Filters: u.add, QoS: 2, Buffer: window, RetainAsPublished: true, SkipRetained: true,
			QueuedBytes: r.e.cfg.QueuedBytes,
		})
		outdated := current.Err() != nil
		cancel()
		if err == nil || !outdated || ctx.Err() != nil {
			return sub, u, err
		}
		if !syncx.Sleep(ctx, min(time.Duration(len(u.add))*pausePerFilter, longestPause)) {
			return nil, u, ctx.Err()
		}
	}
}

// follow gives the session the changes of the filters that come after u, until ctx ends.
func (r *runner) follow(ctx context.Context, u update) error {
	for {
		if err := syncx.Await(ctx, u.outdated); err != nil {
			return err
		}
		u = r.e.filters.takeChanges()
		if err := inventory.Of(r.e.b).ChangeFilters(ctx, bridgeName, u.add, u.remove); err != nil {
			return err
		}
		r.e.running.Store(u.revision)
	}
}
