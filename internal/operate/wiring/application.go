// Package wiring connects the engine with the code that the application has given to the broker:
// its services, consumers and bridges. It starts and stops them in their order, holds the clients
// back until they are ready, and describes them for the status. It knows no public type; package
// shoal converts these.
package wiring

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Config has what shoal.New has got and checked.
type Config struct {
	Services  []ServiceConfig
	Consumers []ConsumerConfig // without their Hold
	Bridges   []Bridge
	Handlers  []string // the names of the publish handlers
	// BridgeChanged is called when the state of a bridge has changed.
	BridgeChanged func(name string, state BridgeState, err error)

	DeadLetters deadletters.Limits
	Refusing    []string // see shoal.WithRefuseWhenFull
	Dropping    []string // see shoal.WithDropWhenFull
	IsWitness   bool
	HasStreams  bool

	// Settings has values that must be the same on all nodes, by their names.
	Settings map[string]string
	// Authorizer is the shoal.Authorizer, or nil.
	Authorizer any
	// Hooks has the arguments of shoal.WithHook.
	Hooks    []any
	HasUsers func() bool
	// SessionsBelongToNobody reports whether any client may take the session of another one.
	SessionsBelongToNobody func() bool
	// RemedyForNoStore says how to keep sessions over a restart, or returns "" if the broker does.
	RemedyForNoStore func() string
	StoreWarnings    func() []string
	// PublicError converts an error for those who call the inventory.Source.
	PublicError func(error) error
}

// Extension is a hook of this module that keeps messages in the system sessions.
type Extension interface {
	// AwaitSubscribed precedes each message of the application or of a bridge.
	AwaitSubscribed(ctx context.Context, topic string) error
	// CheckSubscription precedes each subscription that an operator makes, of which no hook hears.
	CheckSubscription(filter string) error
	// Wiring returns the settings that all nodes must share, by their names. memoryOnly is the
	// result of Config.RemedyForNoStore.
	Wiring(memoryOnly string) (settings map[string]string, warnings []string)
}

// Application is the code that runs with one broker. Call Prepare before the engine is created, and
// Bind afterwards.
type Application struct {
	Services      *Services
	Consumers     *Consumers
	Bridges       *Bridges
	Subscriptions Subscriptions

	b          *engine.Broker
	cfg        Config
	gate       inproc.Gate
	extensions []Extension
}

// Prepare lets an engine start and stop the Application, and wait for it.
func (p *Application) Prepare(cfg *engine.Config) {
	cfg.Bridges = p
	cfg.AwaitSubscriptions = p.awaitConsumers
	p.holdClients(&cfg.Access)
}

// Bind creates the services, consumers and bridges, and has the Inspector describe them.
func (p *Application) Bind(b *engine.Broker, in *inspect.Inspector, cfg Config) inventory.Source {
	p.b = b
	p.cfg = cfg
	p.Consumers = &Consumers{b: b, app: p, byName: make(map[string]*Consumer)}
	p.Bridges = newBridges(p)
	declared := slices.Clip(cfg.Services)
	for _, c := range cfg.Consumers {
		c.Hold = p.Hold("the subscription "+c.Name, "")
		declared = append(declared, ServiceConfig{Name: c.Name, Run: p.Consumers.Add(c).Run})
	}
	if cfg.IsWitness {
		declared = nil
	}
	p.Services = newServices(b, p.Consumers, declared)
	b.SetRefusing(cfg.Refusing, cfg.Dropping)
	b.SetUnusedFunc(unusedSessions(in))
	in.SetBridges(p.describeBridges)
	in.SetConsumers(p.consumerNames)
	in.SetWiring(p.describe)
	in.SetStores(p.deadLettersOf)
	return source{in, p}
}

func unusedSessions(in *inspect.Inspector) engine.UnusedFunc {
	return func(ctx context.Context) (ids []string, _ error) {
		all, err := in.Consumers(ctx)
		for _, c := range all {
			if c.Unused {
				ids = append(ids, c.ClientIDs...)
			}
		}
		return ids, err
	}
}

// AddExtension must be called before the broker starts.
func (p *Application) AddExtension(x Extension) { p.extensions = append(p.extensions, x) }

// CheckSubscription returns the error of the first extension that refuses a filter.
func (p *Application) CheckSubscription(filter string) error {
	for _, x := range p.extensions {
		if err := x.CheckSubscription(filter); err != nil {
			return err
		}
	}
	return nil
}

// Start implements engine.Bridges.
func (p *Application) Start(life context.Context) {
	p.gate.Start()
	p.Bridges.Start(life)
	p.Services.Start()
}

// Stop implements engine.Bridges. The services come first, because they may publish for bridges.
func (p *Application) Stop(ctx context.Context) {
	p.Services.stopFirst(ctx)
	p.Bridges.Stop(ctx)
}

// KeepsDeadLetters reports whether a bridge or a consumer has its dead letters under a name.
func (p *Application) KeepsDeadLetters(name string) bool {
	_, isConsumer := p.Consumers.deadLettersOf(name)
	return isConsumer || p.Bridges.Has(name)
}

// consumerNames returns the names of the bridges, and those of the handlers that run on this node
// with the prefix of subscriptions.
func (p *Application) consumerNames() []string {
	names := p.Bridges.Names()
	for _, name := range p.Services.Names() {
		if p.Consumers.Get(name) != nil {
			names = append(names, naming.SubscriptionLetters+name)
		}
	}
	return names
}

// deadLettersOf returns nil unless a bridge or a consumer is active on this node.
func (p *Application) deadLettersOf(name string) *deadletters.Store {
	if store, isConsumer := p.Consumers.deadLettersOf(name); isConsumer {
		return store
	}
	return p.Bridges.deadLettersOf(name)
}
