package wiring

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// BridgeHost is one bridge on this node. It is the internal part of shoal.BridgeHost, whose methods
// have the documentation.
type BridgeHost struct {
	set     *Bridges
	b       *engine.Broker
	bridge  Bridge
	name    string
	id      string // ClientID of the session, and publisher of the bridge's messages
	log     *slog.Logger
	created time.Time // when the bridge was added

	hold    *inproc.Hold // set before the bridge starts
	task    *task        // nil until the bridge starts
	bindErr error        // a panic in Bind, after which the bridge does not run

	asked   atomic.Pointer[BridgeSubscription] // the options of the last Subscribe
	filters ownFilters
	spread  atomic.Bool
	lag     atomic.Int64

	published, failed, delivered, setAside, duplicates atomic.Uint64
	letters                                            deadletters.Recent

	mu       sync.Mutex
	state    BridgeState
	since    time.Time
	err      error
	restarts uint64
	sub      *inproc.Subscription
	store    *deadletters.Store // of sub
	reported problem            // see SetProblem
	failure  problem            // of Run; see lastingFailure
}

// Name returns the name of the bridge.
func (h *BridgeHost) Name() string { return h.name }

// ClientID returns the ClientID of its session.
func (h *BridgeHost) ClientID() string { return h.id }

// Logger returns a logger that adds its name.
func (h *BridgeHost) Logger() *slog.Logger { return h.log }

// Publish implements shoal.BridgeHost.PublishAsync.
func (h *BridgeHost) Publish(ctx context.Context, m engine.Message, then func(error)) error {
	err := h.b.PublishAsync(ctx, h.id, m, func(code packets.ReasonCode) {
		err := engine.PublishResult(code)
		if err != nil {
			h.failed.Add(1)
		} else {
			h.published.Add(1)
		}
		h.callBack(then, err)
	})
	if err != nil {
		h.failed.Add(1)
	}
	return err
}

// callBack gives a bridge a result, on a goroutine of the broker that must survive a panic.
func (h *BridgeHost) callBack(then func(error), result error) {
	_ = guard.Call(h.log, func() error { // it logs the panic
		then(errs.Public(result))
		return nil
	})
}

// BridgeSubscription is the internal form of shoal.BridgeSubscription.
type BridgeSubscription struct {
	Filters             []string
	QoS                 packets.QoS
	Buffer, BufferBytes int
	RetainAsPublished   bool
	Spread              bool
	Inbox               bool
	SkipRetained        bool
	QueuedBytes         int
	Queue               string
	Except              map[string][]string
	RingBytes           int
	RingAge             time.Duration
	LatestOnly          bool
}

// filters returns the TopicFilters with which the session of a bridge gets the messages of own.
func (s *BridgeSubscription) filters(bridge string, own []string) []string {
	all := slices.Clone(own)
	if s.Inbox {
		all = append(all, inboxOf(bridge))
	}
	for i, f := range all {
		if _, shared, _ := topics.ParseShare(f); s.Spread && !shared {
			all[i] = "$share/bridge-" + bridge + "/" + f
		}
	}
	return all
}

// spreadExpiry is the Session Expiry Interval of a spread bridge's session on one node. If that
// node fails, another node empties the session long before; see inproc/leftover.go.
const spreadExpiry = 7 * 24 * time.Hour

// optionsOf returns the options of the session of one queue.
func (h *BridgeHost) optionsOf(s *BridgeSubscription) inproc.Options {
	o := inproc.Options{Skip: h.id, QueuedBytes: s.QueuedBytes, Bridge: h.name}
	o.SubscribeOptions = engine.SubscribeOptions{
		Name: h.name, QoS: s.QoS, Buffer: s.Buffer, BufferBytes: s.BufferBytes,
		RetainHandling: 1, RetainAsPublished: s.RetainAsPublished, AcknowledgeByHand: true,
	}
	o.Settings = s.settings()
	if s.SkipRetained {
		o.RetainHandling = 2
	}
	if s.Inbox {
		o.Inbox = inboxOf(h.name)
	}
	return o
}

// Subscribe waits until the sessions of the bridge are free, and moves them to this node. It
// returns a subscription for each queue.
func (h *BridgeHost) Subscribe(ctx context.Context, queues []BridgeSubscription,
) ([]*inproc.Subscription, error) {
	at, err := checkQueues(queues)
	if err != nil {
		h.hold.Release() // a wrong option must not stop the whole broker
		return nil, err
	}
	sub, err := h.subscribe(ctx, queues[at], slices.Delete(slices.Clone(queues), at, at+1))
	if err != nil {
		return nil, err
	}
	return slices.Insert(slices.Clone(sub.Further()), at, sub), nil
}

// subscribe returns the subscription of the main queue s.
func (h *BridgeHost) subscribe(ctx context.Context, s BridgeSubscription,
	further []BridgeSubscription,
) (*inproc.Subscription, error) {
	o := h.optionsOf(&s)
	o.Hold = h.hold
	var others []string
	for i := range further {
		q := &further[i]
		o.Settings.Further = append(o.Settings.Further, q.Queue)
		o.Further = append(o.Further, inproc.Queue{
			Name: q.Queue, Filters: slices.Clone(q.Filters), Options: h.optionsOf(q),
		})
		others = append(others, q.Filters...)
	}
	id := h.id
	if s.Spread {
		h.spread.Store(true)
		id = inproc.SpreadID(h.name, h.b.NodeName())
		o.Expiry = spreadExpiry
	}
	h.asked.Store(&s)
	h.filters.set(s.Filters)
	h.filters.setFurther(others)
	h.enter(BridgeStandby, nil)
	all := slices.Concat(s.Filters, others)
	if err := inventory.CheckOwnFilters(all, h.set.app.cfg.HasStreams); err != nil {
		o.Hold.Release() // a wrong filter must not stop the whole broker
		return nil, err
	}
	sub, err := inproc.Subscribe(ctx, h.b, id, s.filters(h.name, s.Filters), o)
	if err != nil {
		if ctx.Err() == nil && !mayPass(err) {
			o.Hold.Release() // a wrong filter must not stop the whole broker
		}
		if ctx.Err() != nil {
			o.Hold.Pause()
		}
		return nil, err
	}
	h.holdSubscription(sub, deadletters.Start(h.b, sub, deadletters.Config{
		Bridge: h.name, ClientID: h.id, Spread: s.Spread, Log: h.log,
		Limits: h.set.app.cfg.DeadLetters,
	}))
	h.log.Info("the bridge has taken over its session")
	h.enter(BridgeRunning, nil)
	return sub, nil
}

// mayPass reports whether an error of a subscription comes from the store or the cluster.
func mayPass(err error) bool {
	code := errs.ReasonCodeOf(err, packets.Success)
	return inproc.IsPassing(err) || code == packets.ImplementationSpecificError
}
