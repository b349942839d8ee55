package bridges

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

// Host is one bridge on this node. It is the internal part of shoal.BridgeHost, whose methods have
// the documentation.
type Host struct {
	set     *Set
	b       *engine.Broker
	bridge  Bridge
	name    string
	id      string // ClientID of the session, and publisher of the bridge's messages
	log     *slog.Logger
	created time.Time // when the bridge was added

	hold    *inproc.Hold // set before the bridge starts
	task    *task        // nil until the bridge starts
	bindErr error        // a panic in Bind, after which the bridge does not run

	asked   atomic.Pointer[Subscription] // the options of the last Subscribe
	filters ownFilters
	spread  atomic.Bool
	lag     atomic.Int64

	published, failed, delivered, setAside atomic.Uint64
	letters                                deadletters.Recent

	mu       sync.Mutex
	state    State
	since    time.Time
	err      error
	restarts uint64
	sub      *inproc.Subscription
	store    *deadletters.Store // of sub
	reported problem            // see SetProblem
	failure  problem            // of Run; see lastingFailure
}

// Name returns the name of the bridge.
func (h *Host) Name() string { return h.name }

// ClientID returns the ClientID of its session.
func (h *Host) ClientID() string { return h.id }

// Logger returns a logger that adds its name.
func (h *Host) Logger() *slog.Logger { return h.log }

// Publish implements shoal.BridgeHost.PublishAsync.
func (h *Host) Publish(ctx context.Context, m engine.Message, then func(error)) error {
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
func (h *Host) callBack(then func(error), result error) {
	_ = guard.Call(h.log, func() error { // it logs the panic
		then(errs.Public(result))
		return nil
	})
}

// Subscription is the internal form of shoal.BridgeSubscription.
type Subscription struct {
	Filters             []string
	QoS                 packets.QoS
	Buffer, BufferBytes int
	RetainAsPublished   bool
	Spread              bool
	Inbox               bool
	SkipRetained        bool
	QueuedBytes         int
}

// filters returns the TopicFilters with which the session of a bridge gets the messages of own.
func (s *Subscription) filters(bridge string, own []string) []string {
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

// Subscribe waits until the session of the bridge is free, and moves it to this node.
func (h *Host) Subscribe(ctx context.Context, s Subscription) (*inproc.Subscription, error) {
	o := inproc.Options{
		Skip: h.id, QueuedBytes: s.QueuedBytes, Bridge: h.name, Hold: h.hold,
	}
	o.SubscribeOptions = engine.SubscribeOptions{
		Name: h.name, QoS: s.QoS, Buffer: s.Buffer, BufferBytes: s.BufferBytes,
		RetainHandling: 1, RetainAsPublished: s.RetainAsPublished, AcknowledgeByHand: true,
	}
	if s.SkipRetained {
		o.RetainHandling = 2
	}
	if s.Inbox {
		o.Inbox = inboxOf(h.name)
	}
	id := h.id
	if s.Spread {
		h.spread.Store(true)
		id = inproc.SpreadID(h.name, h.b.NodeName())
		o.Expiry = spreadExpiry
	}
	h.asked.Store(&s)
	h.filters.set(s.Filters)
	h.enter(Standby, nil)
	if err := inventory.CheckOwnFilters(s.Filters, h.set.cfg.HasStreams); err != nil {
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
		Limits: h.set.cfg.DeadLetters,
	}))
	h.log.Info("the bridge has taken over its session")
	h.enter(Running, nil)
	return sub, nil
}

// mayPass reports whether an error of a subscription comes from the store or the cluster.
func mayPass(err error) bool {
	code := errs.ReasonCodeOf(err, packets.Success)
	return inproc.IsPassing(err) || code == packets.ImplementationSpecificError
}
