package rules

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// bridgeName is the name of the bridge that runs the rules, and of their table.
const bridgeName = "shoal.rules"

// sessionID is the ClientID of that bridge.
const sessionID = "$shoal/bridge/" + bridgeName

// Config is the configuration of an [Engine].
type Config struct {
	// Rules are the fixed rules, which must be the same on all nodes. A fixed rule hides a stored
	// rule with the same name.
	Rules []spec.Rule
	// DeadLetterPrefix, followed by the name of a rule, is the topic for the messages that the rule
	// cannot handle. Default "$dead-letter/rule/".
	DeadLetterPrefix string
	// QueuedBytes is the size up to which messages wait for the rules; see
	// shoal.BridgeSubscription. Default 1 GiB.
	QueuedBytes int
	// Logger gets the problems of rules in the table. Default slog.Default().
	Logger *slog.Logger
}

// Engine runs the rules of a broker. Each node of a cluster needs one. Create it with [New]. All
// methods may be called concurrently.
type Engine struct {
	b     *shoal.Broker
	cfg   Config
	table *shoal.Table
	hold  inventory.Hold // until the table is read, and the bridge has a hold of its own

	wanted  atomic.Pointer[set]
	filters *filters
	running atomic.Uint64          // the revision that the session has; 0 unless it is on this node
	node    atomic.Pointer[string] // the name of this node; nil until there has been a bridge

	changing  *syncx.Mutex // for the following; it is held while the bridge is added or removed
	fixed     map[string]*rule
	stored    map[string]*rule // nil until the table is read
	hasBridge bool
	loaded    chan struct{} // closed when the table has been read
	isLoaded  bool
}

// New creates an [Engine] for a broker, which need not have been started. It does no I/O.
//
// From now on, the broker lets new clients and the application's messages wait until the rules have
// subscribed. That ends after two seconds unless [Engine.Run] has been called.
func New(b *shoal.Broker, cfg Config) (*Engine, error) {
	cfg.DeadLetterPrefix = cmp.Or(cfg.DeadLetterPrefix, delivery.LetterPrefix+"rule/")
	cfg.QueuedBytes, cfg.Logger = cmp.Or(cfg.QueuedBytes, 1<<30), cmp.Or(cfg.Logger, slog.Default())
	if err := delivery.CheckLetterTopic(cfg.DeadLetterPrefix + "name"); err != nil {
		return nil, fmt.Errorf("rules: DeadLetterPrefix %q: %w", cfg.DeadLetterPrefix, err)
	}
	e := &Engine{
		b: b, cfg: cfg, table: b.Table(bridgeName), changing: syncx.NewMutex(),
		filters: newFilters(), loaded: make(chan struct{}),
	}
	var err error
	e.fixed, err = e.compileFixed(cfg.Rules)
	if err != nil {
		return nil, err
	}
	e.wanted.Store(newSet(e.fixed, nil))
	e.filters.change(e.wanted.Load().all(), nil)
	e.hold = inventory.Of(b).ExpectConsumer("the engine of the message rules")
	return e, nil
}

// compileFixed keeps the rules that have not changed, with their counters.
func (e *Engine) compileFixed(all []spec.Rule) (map[string]*rule, error) {
	if len(all) > maxRules {
		return nil, fmt.Errorf("rules: there are %d rules; %d are possible", len(all), maxRules)
	}
	fixed := make(map[string]*rule)
	for _, s := range all {
		s.Version = 0
		r, err := e.compile(s)
		if err == nil && fixed[s.Name] != nil {
			err = errors.New("two rules have this name")
		}
		if err != nil {
			return nil, fmt.Errorf("rules: %q: %w", s.Name, err)
		}
		r.fixed = true
		if old := e.fixed[s.Name]; old != nil && reflect.DeepEqual(old.Rule, r.Rule) {
			r = old
		} else if err := checkSpaces(s); err != nil {
			e.cfg.Logger.Warn("a rule probably has a mistake", "rule", s.Name, "error", err)
		}
		fixed[s.Name] = r
	}
	return fixed, nil
}

// Run watches the table and runs the rules, until ctx ends or the broker stops. Then it returns.
// Messages for the rules wait in their session while no node runs them. Call it once.
func (e *Engine) Run(ctx context.Context) {
	e.hold.Begin()
	defer e.hold.Release()
	err := e.b.RunService(ctx, shoal.Service{Name: inventory.RulesService, Run: e.run})
	if err != nil {
		e.cfg.Logger.Error("the rules do not run", "error", err)
		return
	}
	e.changing.Lock()
	defer e.changing.Unlock()
	if e.hasBridge {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*finishTime)
		defer cancel()
		_ = e.b.RemoveBridge(ctx, bridgeName) // if the broker stops, it does that itself
	}
	e.hasBridge = false
	e.stored = nil
}

// run follows the table. It ends at an error, so that the broker starts it again.
func (e *Engine) run(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	err := e.table.Watch(ctx, func(ctx context.Context, keys []string) {
		var err error
		if keys == nil {
			err = e.loadAll(ctx)
		} else {
			err = e.loadChanged(ctx, keys)
		}
		if err != nil {
			fail(err)
		}
	})
	return cmp.Or(context.Cause(ctx), err)
}

// Ready waits until [Engine.Run] has read the table, and a node has subscribed for the rules. From
// then on they miss no message.
func (e *Engine) Ready(ctx context.Context) error {
	if err := syncx.Await(ctx, e.loaded); err != nil {
		return err
	}
	for !e.filters.isEmpty() {
		if e.filters.isLatest(e.running.Load()) {
			return nil
		}
		if _, ok := e.ask(ctx, bridgeName, shortWait); ok && e.running.Load() == 0 {
			return nil
		}
		if !syncx.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
	return nil
}

// SetRules replaces the fixed rules on this node. If a rule is invalid, nothing changes. While the
// engine runs, SetRules then waits as [Engine.Ready] does, for up to 5 seconds.
func (e *Engine) SetRules(ctx context.Context, all []spec.Rule) error {
	runs, err := e.replaceFixed(ctx, all)
	if runs && err == nil {
		ctx, cancel := context.WithTimeout(ctx, subscribeWait)
		defer cancel()
		_ = e.Ready(ctx) // the rules are changed, and the status says why their bridge fails
	}
	return err
}

// subscribeWait is how long SetRules waits for the new filters.
const subscribeWait = 5 * time.Second

// replaceFixed also reports whether the rules run.
func (e *Engine) replaceFixed(ctx context.Context, all []spec.Rule) (runs bool, err error) {
	e.changing.Lock()
	defer e.changing.Unlock()
	fixed, err := e.compileFixed(all)
	if err != nil {
		return false, err
	}
	e.fixed = fixed
	err = e.install(ctx)
	return e.hasBridge, err
}

// install makes a new set of all present rules. The caller holds e.changing.
func (e *Engine) install(ctx context.Context) error {
	e.announceFixed()
	s := newSet(e.fixed, e.stored)
	old := e.wanted.Swap(s)
	e.filters.change(s.without(old), old.without(s))
	return e.adjustBridge(ctx)
}

// adjustBridge adds the bridge for the first rule that runs, and removes it after the last one. The
// caller holds e.changing.
func (e *Engine) adjustBridge(ctx context.Context) error {
	switch needed := !e.filters.isEmpty(); {
	case e.stored == nil: // without the table, the bridge would unsubscribe from its filters
	case needed && !e.hasBridge:
		err := e.b.AddBridge(&runner{e: e})
		e.hasBridge = err == nil
		if err != nil && !errors.Is(err, shoal.ErrClosed) {
			return fmt.Errorf("the rules do not run: %w", err)
		}
	case !needed && e.hasBridge:
		// The bridge ends within finishTime, and must be gone before it can be added again.
		_ = e.b.RemoveBridge(context.WithoutCancel(ctx), bridgeName) // fails if the broker stops
		e.hasBridge = false
		e.deleteSession(ctx)
	}
	return nil
}

// announceFixed lets the status compare the fixed rules with those of the other nodes.
func (e *Engine) announceFixed() {
	var all []byte
	for _, name := range slices.Sorted(maps.Keys(e.fixed)) {
		all = append(all, encode(e.fixed[name].Rule)...)
	}
	inventory.Of(e.b).SetCommon("rules.Config.Rules (rules)", string(all))
}

// deleteSession ends the session, which would collect messages for rules that are gone. That fails
// while another node has the bridge, and the last node to remove it succeeds.
func (e *Engine) deleteSession(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, longWait)
	defer cancel()
	_ = inventory.Of(e.b).DeleteOwnSession(ctx, sessionID) // mostly there is none
}

// Matching returns the names of the rules whose filters match a topic.
func (e *Engine) Matching(topic string) []string {
	names := []string{}
	for _, r := range e.wanted.Load().matching(nil, topic) {
		names = append(names, r.Name)
	}
	return names
}

// Tester returns a function that says what a rule would do with a message. It publishes nothing,
// and does not follow the results through other rules. The error is that of [Engine.Put].
func (e *Engine) Tester(s spec.Rule) (func(*shoal.Message) spec.Trial, error) {
	s.Name = cmp.Or(s.Name, "unnamed")
	r, err := e.compile(s)
	if err == nil {
		err = cmp.Or(e.checkBridges(r), checkSpaces(s))
	}
	if err != nil {
		return nil, err
	}
	return r.try, nil
}
