package mqtt

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// Bridge implements [shoal.Bridge]. Create one with [New].
type Bridge struct {
	cfg     Config
	marks   marks
	in, out router
}

var _ shoal.Bridge = (*Bridge)(nil)

// New creates a bridge. It does no I/O. If cfg is invalid, [shoal.New] returns the error.
func New(cfg Config) *Bridge {
	cfg.Out, cfg.In = slices.Clone(cfg.Out), slices.Clone(cfg.In)
	cfg.setDefaults()
	return &Bridge{
		cfg: cfg, marks: newMarks(&cfg),
		in: newRouter(inwardRoutes(&cfg)), out: newRouter(outwardRoutes(&cfg)),
	}
}

// Name implements shoal.Bridge.
func (b *Bridge) Name() string { return b.cfg.Name }

// Validate returns an error if the configuration is invalid. shoal.New calls it.
func (b *Bridge) Validate() error { return b.cfg.validate() }

// Bind implements shoal.Bridge.
func (*Bridge) Bind(*shoal.BridgeHost) {}

// Run implements shoal.Bridge.
func (b *Bridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	former := b.formerQueues(ctx)
	plans := b.out.queues(&b.cfg, former)
	asked := make([]shoal.BridgeSubscription, len(plans))
	for i := range plans {
		asked[i] = plans[i].BridgeSubscription
	}
	queuesBefore := h.Queues()
	subs, err := h.SubscribeQueues(ctx, asked...)
	if err != nil {
		return err
	}
	c := b.newCrossing(ctx, h)
	for i, sub := range subs {
		c.uplink.lanes = append(c.uplink.lanes, newLane(&plans[i], sub))
	}
	defer func() { _ = c.uplink.laneOf(mainQueue).sub.Close() }() // it closes all, and cannot fail
	exists, err := c.recorder.load(ctx)
	if err != nil {
		return err
	}
	c.recorder.update(func(r *record) {
		c.compareWithRecord(r, exists, queuesBefore)
		r.Former = former
		c.continueFrom(r)
	})
	if b.cfg.Version < packets.V5 && !b.cfg.TryPrivate && b.crossesBothWays() {
		h.Logger().Warn("the other broker sends messages back, so subscribers here get them " +
			"twice; MQTT 5.0 or try-private prevents that")
	}
	return c.run(ctx)
}

// crossing is a Bridge that is running.
type crossing struct {
	b        *Bridge
	h        *shoal.BridgeHost
	ctx      context.Context //nolint:containedctx // the context of Run
	remote   *client.Client
	recorder *recorder
	problems delivery.Problems

	uplink      uplink
	barriers    []*barrier
	refused     *syncx.Batcher[refusal] // limited by what the bridge may leave unacknowledged
	overtaken   overtaken
	sessionLost chan struct{} // starts resendRetained

	inbound  delivery.Inbound
	incoming outbox.Burst
	inBurst  context.Context //nolint:containedctx // ctx with incoming, for the reader
	held     heldArrivals

	// These belong to the goroutine that connects.
	startsClean bool            // the next CONNECT discards the session on the other broker
	isAccepted  bool            // the other broker has accepted the last CONNECT
	fruitless   int             // connections; see suspect
	limits      map[string]bool // the limits of the other broker that were logged

	// These concern the present connection.
	isSubscribed, hasSent, hasReceived atomic.Bool

	hasTaken     atomic.Bool  // this broker has taken one of QoS 1 or 2 since its last refusal
	retainedAt   atomic.Int64 // when the last retained message came in, in Unix nanoseconds
	warnedOfLoop atomic.Bool
}

func (b *Bridge) newCrossing(ctx context.Context, h *shoal.BridgeHost) *crossing {
	c := &crossing{
		b: b, h: h, ctx: ctx, limits: make(map[string]bool), refused: syncx.NewBatcher[refusal](),
		sessionLost: make(chan struct{}, 1), recorder: newRecorder(ctx, h.Name()),
	}
	c.inBurst = pace.WithoutWaiting(outbox.WithBurst(ctx, &c.incoming))
	c.held.added = make(chan struct{}, 1)
	c.problems.Host = h
	c.inbound.Host = h
	c.uplink.looseRetained = make(map[string]*outgoing)
	c.uplink.busy = busy{
		stalls: make(map[string]*stall), stalled: make(chan struct{}, 1),
		pauses: delivery.Backoff{First: firstPause, Longest: longestRetryPause},
	}
	return c
}

// continueFrom creates the client, which goes on where the last run of the bridge has ended.
func (c *crossing) continueFrom(r *record) {
	cfg := &c.b.cfg
	// A new session ends the subscriptions of rules that were removed. MQTT 3.1.1 would not keep
	// it.
	c.startsClean = r.Subscribes && len(cfg.In) == 0 && cfg.Version >= packets.V5
	if r.Resends {
		syncx.Notify(c.sessionLost)
	}
	c.remote = client.New(client.Config{
		Version: cfg.Version, Receive: c.receive, Idle: c.incoming.Flush, Next: c.uplink.next,
		InFlight: uint16(cfg.InFlight), //nolint:gosec // validate has checked it
		Accepted: c.accepted, Limited: c.limited, QoS2: true, ReleasesAll: r.ReleasesAll,
		Omitted: func(why string) { c.problems.Set(partSubscriptions, errors.New(why)) },
	})
	c.uplink.wake = c.remote.Wake
}

// run runs all goroutines of the bridge until ctx or the subscriptions end.
func (c *crossing) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for _, task := range []func(context.Context){
		c.connect, c.setAside, c.retry, c.openBarriers, c.resendRetained, c.recorder.run,
		c.releaseHeld,
	} {
		wg.Go(func() { task(ctx) })
	}
	for _, l := range c.uplink.lanes {
		wg.Go(func() { cancel(c.drain(ctx, l)) })
	}
	wg.Wait()
	return context.Cause(ctx)
}

// The parts of a bridge that can have a problem.
const (
	partRemote        = "remote"  // the other broker is unreachable
	partBusy          = "busy"    // it does not accept messages at present
	partSession       = "session" // it has lost the session of the bridge
	partLocal         = "local"   // this broker does not accept messages
	partSubscriptions = "subscriptions"
)

// limited logs a limit of the other broker once.
func (c *crossing) limited(what string) {
	if !c.limits[what] && len(c.limits) < 100 {
		c.limits[what] = true
		c.h.Logger().Warn("the other broker has a limit", "limit", what)
	}
}
