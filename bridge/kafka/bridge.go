package kafka

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/filterlist"
)

// Bridge implements [shoal.Bridge]. Create one with [New].
type Bridge struct {
	cfg       Config
	concerned filterlist.Selection // by cfg.Events.Filters
	told      filterlist.Matcher   // of cfg.Events.Topics
	outs      []rule
	// outFilters has the filters of all outs, and outOf the position of the rule for each of them.
	outFilters filterlist.Matcher
	outOf      []int
	// starts has an element for each rule in In. It outlasts a restart of Run.
	starts []starts

	mu   sync.Mutex
	host *shoal.BridgeHost
}

var (
	_ shoal.Bridge                 = (*Bridge)(nil)
	_ shoal.ConnectObserver        = (*Bridge)(nil)
	_ shoal.DisconnectObserver     = (*Bridge)(nil)
	_ shoal.SubscriptionObserver   = (*Bridge)(nil)
	_ shoal.UnsubscriptionObserver = (*Bridge)(nil)
	_ shoal.SessionObserver        = (*Bridge)(nil)
)

// New creates a bridge. It does no I/O. If cfg is invalid, [shoal.New] returns the error. The
// bridge has a hook for published messages only if cfg.Events.Publish is set.
func New(cfg Config) shoal.Bridge {
	cfg.Out, cfg.In = slices.Clone(cfg.Out), slices.Clone(cfg.In)
	cfg.setDefaults()
	b := &Bridge{cfg: cfg, starts: make([]starts, len(cfg.In))}
	b.concerned = filterlist.NewSelection(slices.Clone(cfg.Events.Filters))
	b.told = filterlist.NewMatcher(slices.Clone(cfg.Events.Topics))
	var filters []string
	for i, o := range cfg.Out {
		b.outs = append(b.outs, newRule(o))
		filters = append(filters, o.Filters...)
		b.outOf = append(b.outOf, slices.Repeat([]int{i}, len(o.Filters))...)
	}
	b.outFilters = filterlist.NewMatcher(filters)
	switch {
	case !cfg.Events.Publish || cfg.Events.Topic == "":
		return b
	case cfg.Events.PublishWaits:
		return &waiting{b}
	}
	return &observing{b}
}

// Name implements shoal.Bridge.
func (b *Bridge) Name() string { return b.cfg.Name }

// Validate returns an error if the configuration is invalid. shoal.New calls it.
func (b *Bridge) Validate() error { return b.cfg.validate() }

// Bind implements shoal.Bridge.
func (b *Bridge) Bind(h *shoal.BridgeHost) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.host = h
}

func (b *Bridge) bound() *shoal.BridgeHost {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.host
}

// Run implements shoal.Bridge.
func (b *Bridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	run := &running{b: b, h: h}
	run.problems.Host = h
	run.inbound.Host = h
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return run.runOut(ctx) })
	for i := range b.cfg.In {
		g.Go(func() error { return newReader(run, i).run(ctx) })
	}
	return g.Wait()
}

// running is what both directions share during one call of Run.
type running struct {
	b            *Bridge
	h            *shoal.BridgeHost
	problems     delivery.Problems
	inbound      delivery.Inbound
	totalLag     atomic.Int64 // of all rules in In
	warnedOfLoop atomic.Bool
}

// The limits of the pause between two attempts.
const (
	firstPause   = 250 * time.Millisecond
	longestPause = 5 * time.Second
)

// report tells the status and the log that a part of the bridge does not work.
func (r *running) report(part string, err error) {
	if r.problems.Set(part, err) {
		r.h.Logger().Warn("kafka: messages wait, and the bridge keeps trying",
			"brokers", r.b.cfg.Brokers, "error", err)
	}
}

// recovered ends what report has started.
func (r *running) recovered(part string) {
	if r.problems.Clear(part) {
		r.h.Logger().Info("kafka: messages cross again", "part", part)
	}
}
