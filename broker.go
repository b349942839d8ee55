package shoal

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/tables"
	"github.com/shoalmq/shoal/internal/migrate"
	"github.com/shoalmq/shoal/internal/operate/backup"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/wiring"
)

// Broker is an MQTT broker, or a node of a cluster. Create one with [New]. All methods may be
// called concurrently, and at any time. Those that need a running broker return [ErrNotStarted]
// before [Broker.Start], and [ErrClosed] after [Broker.Shutdown] has started, with the exceptions
// that Shutdown documents. Methods that take a context first wait up to a second for another
// goroutine to call Start, and then until Start has returned.
//
// A cluster node can act only while it is serving, which requires contact with a majority of the
// nodes. While it is starting or partitioned from them, a method that changes something, or reads
// retained messages, dead letters or tables, waits. It returns [ErrNotServing] after 5 seconds.
// Methods that may wait for a cluster to form, such as Subscribe, Ban and Backup, wait until their
// context ends. The remaining methods are local to this node, and their documentation says so.
type Broker struct {
	inventoryHandle // for inventory.Of

	parts any // see partsOf
}

// partsOf returns the parts of a broker.
//
// A package that mentions a type compiles all generic types again that it can reach from there,
// through fields, the signatures of methods and inlined bodies. For the engine that takes seconds,
// after each edit of an embedder. So public types keep their internal parts in interfaces, and
// plain functions such as this one take them out. A method that calls one must not be inlined.
// TestUsersCompileLittle holds this.
func partsOf(b *Broker) *brokerParts { return b.parts.(*brokerParts) }

// brokerParts is what a Broker consists of.
type brokerParts struct {
	engine    *engine.Broker
	inspector *inspect.Inspector
	cfg       config
	hooks     hooks
	program   wiring.Application
	tables    *tables.Service
	backups   *backup.Service
	clock     *tables.ClockWatcher
	restore   *startRestore // nil without WithRestore

	replies       inproc.Replies
	responseTopic string // that requests share
}

// New creates a [Broker]. It checks all options and returns all errors joined into one, which
// matches [ErrInvalidArgument]. It starts no goroutine, and its only I/O is to ask the system for
// the size of the memory.
func New(opts ...Option) (*Broker, error) {
	p := &brokerParts{responseTopic: newResponseTopic()}
	b := &Broker{parts: p}
	for i, o := range opts {
		if o == nil {
			return nil, errs.Invalidf("shoal: New: option %d of %d is nil; leave it out", i+1, len(opts))
		}
		o(&p.cfg)
	}
	p.addRestore()
	endpoints, err := p.cfg.validate()
	handlers, wrong := engineHandlers(p.cfg.handlers)
	properties, invalid := engineProperties(p.cfg.properties)
	err = errors.Join(err, wrong, invalid, b.addHooks(), b.addBridges(), p.validateServices())
	if err != nil {
		return nil, errs.Invalid(err)
	}
	cfg := engineConfig(&p.cfg)
	cfg.Endpoints = endpoints
	cfg.Public = b
	cfg.Hooks = p.hooks.toEngine()
	cfg.Hooks.Handlers, cfg.Hooks.Properties = handlers, properties
	cfg.Access, err = accessOf(p.cfg.auth[0])
	if err != nil {
		return nil, errs.Invalid(err)
	}
	p.program.Prepare(&cfg)
	if len(p.cfg.cluster) == 0 {
		cfg.Migrate = migrate.Broadcasts
		p.engine = engine.New(cfg)
	} else {
		cfg.ServerReferenceOf = adaptReferences(p.cfg.serverReferenceOf)
		p.engine = newNode(cfg, p.cfg.cluster[0])
		others := p.engine.Cluster().NewSignal(invalidationRequest,
			p.engine.Access().Invalidate)
		p.engine.Access().Sources().TellOthers = func() { others.Send(time.Second, p.engine.Spawn) }
	}
	p.inspector = inspect.New(p.engine)
	source := p.program.Bind(p.engine, p.inspector, programConfig(b))
	b.inventoryHandle = inventory.NewHandle(source)
	p.inspector.SetSettings(b.describeLimits)
	p.tables = tables.New(p.engine, cmp.Or(p.cfg.tableLimit, tables.DefaultLimit))
	p.inspector.SetTableLimit(p.tables.Limit())
	p.clock = tables.NewClockWatcher(p.engine, p.tables)
	p.backups = backup.New(p.engine, p.tables)
	if r := p.restore; r != nil {
		r.hold = p.program.Hold("a session of the backup", "")
		r.hold.Begin()
	}
	if err := b.bindExtensions(); err != nil {
		return nil, errs.Invalid(err)
	}
	return b, nil
}

// BrokerOf returns the broker that has passed ctx to the function of [WithSubscription], to the
// handler of a stream, or to a hook, an [Authenticator], a [Bridge] or a [Service]. These are
// created before the broker, so they cannot be given a reference to it. It returns nil for other
// contexts.
func BrokerOf(ctx context.Context) *Broker {
	b, _ := ctx.Value(engine.ContextKey{}).(*Broker)
	return b
}

// Start restores the stored sessions, binds all listeners, starts serving clients and returns. If
// it fails, it undoes what it has done, and a further attempt needs a new Broker. ctx limits the
// time of Start only. When ctx ends, Start returns within a few seconds, even if a storage driver
// blocks; the cleanup finishes when the driver returns.
//
// A single broker with a shared [Storage], such as Redis, first waits until no other broker uses
// that store. After a crash of the last one, that takes ten seconds. If another broker takes the
// store later, this one stops, and [Broker.Run] and [Broker.Shutdown] return the reason.
//
// In a cluster, Start does not wait for other nodes; [Broker.Ready] does. Clients that connect
// before this node has joined wait, for up to Limits.ConnectTimeout.
func (b *Broker) Start(ctx context.Context) error {
	if err := partsOf(b).engine.Start(ctx); err != nil {
		return publicError(err)
	}
	partsOf(b).inspector.Start()
	_ = partsOf(b).engine.Spawn(b.countChosenTopics) // or else it is shutting down already
	_ = partsOf(b).engine.Spawn(partsOf(b).clock.Run)
	return partsOf(b).restore.await(ctx, b)
}

// countChosenTopics keeps the filters that this node counts equal to those in the table.
func (b *Broker) countChosenTopics(ctx context.Context) {
	table := b.Table(inventory.CountedTable)
	_ = table.Watch(ctx, func(ctx context.Context, _ []string) { // until the broker stops
		if r, err := table.Get(ctx, inventory.CountedKey); err == nil {
			partsOf(b).engine.TopicCounts().Choose(inventory.DecodeCounted(r.Value))
		}
	})
}

// Run starts the broker, waits until ctx ends, and shuts the broker down with a time limit of 30
// seconds. See [Broker.Start] and [Broker.Shutdown]. It affects only this node.
func (b *Broker) Run(ctx context.Context) error {
	if err := b.Start(ctx); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-partsOf(b).engine.Stopped():
	}
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	return b.Shutdown(stop)
}

// Ready waits until the broker serves clients. In a cluster that is when the node has joined. It
// also waits for each [Service] with HoldClients, and until [WithSubscription], the bridges and the
// message rules have subscribed. If ctx ends first, the Reason of the [*Error] says what the node
// waits for.
//
// Ready returns an error at once if the broker is drained, while the disk of its store fails, while
// a listener keeps failing, or if one was closed other than by [Broker.CloseListener]. After it has
// returned nil once, it also does so while the broker is at its limit of memory or of connections.
// With a short timeout, Ready therefore works as a health check: it returns nil if a client can
// connect now.
//
// A witness serves no clients. It is ready when it has caught up and is in contact with the leader.
func (b *Broker) Ready(ctx context.Context) error {
	if err := partsOf(b).engine.Ready(ctx); err != nil {
		return publicError(err)
	}
	return publicError(partsOf(b).program.AwaitReady(ctx))
}

// IsWitness reports whether this node only votes in its cluster; see cluster.Config.Witness. Calls
// that need a node which serves clients then return [ErrNotServing].
//
//go:noinline
func (b *Broker) IsWitness() bool {
	cl := partsOf(b).engine.Cluster()
	return cl != nil && cl.IsWitness()
}

// Members returns the sorted names of the nodes that serve clients, as this node knows them, and
// its own name. It asks no other node. Without a cluster, both results are empty.
func (b *Broker) Members() (names []string, self string) {
	cl := partsOf(b).engine.Cluster()
	if cl == nil {
		return nil, ""
	}
	return cl.State().Members(), cl.Name()
}

// refuseOnWitness returns an error on a witness. It is for calls that would otherwise not notice
// that the node does not serve clients, or would wait until it does.
func (b *Broker) refuseOnWitness() error {
	if b.IsWitness() {
		return publicError(membership.ErrWitness)
	}
	return nil
}

// DrainOptions are the options of [Broker.Drain]. The zero value has the defaults.
type DrainOptions struct {
	// Rate is how many connections the broker closes per second. The other nodes must be able to
	// handle the reconnects, each with a handshake, an authentication and the move of a session.
	// The rate is increased if the connections could not all be closed within half of the time
	// until the deadline of ctx. Default DefaultDrainRate.
	Rate int
}

// DefaultDrainRate is the default of DrainOptions.Rate, in connections per second. It is about
// what one node can take over with TLS on one core.
const DefaultDrainRate = 1000

// Drain sends all clients to the other nodes of the cluster, so that a following
// [Broker.Shutdown] interrupts nobody. It closes the listeners, transfers the cluster's
// leadership to another node, and closes the connections one after another. MQTT 5 clients get
// the reason code Use another server, with the Server Reference of another node. Each client is
// served normally until its connection is closed. Drain returns when the last connection has
// ended.
//
// A session moves when its client connects to another node. The remaining sessions move when
// this node leaves the cluster. Bridges and durable subscriptions move to another node that has
// them too and is not drained; [Subscription.Next] then returns [ErrTakenOver]. Otherwise they go
// on here without an interruption.
//
// If ctx ends first, Drain returns its error. The remaining clients then stay connected, but
// the broker accepts no new connections until [Broker.UndrainNode] or a restart. If there is no
// other node, Drain closes all connections at once.
//
// Shutdown calls Drain with the zero DrainOptions and then leaves the cluster, so calling Drain
// is only necessary to change the options.
func (b *Broker) Drain(ctx context.Context, o DrainOptions) error {
	if o.Rate < 0 {
		return errs.Invalidf("shoal: DrainOptions.Rate is %d; use connections per second, or 0 for %d",
			o.Rate, DefaultDrainRate)
	}
	return publicError(partsOf(b).engine.Drain(ctx, o.Rate, false))
}

// Shutdown stops this node without losing data. It stops accepting connections, disconnects
// all clients, stores their sessions and leaves the cluster. When Shutdown returns, the process
// may exit. In a cluster, Shutdown sends the clients to other nodes, a limited number per
// second; see [Broker.Drain].
//
// Before that, a running handler of [WithSubscription] may finish. Its context ends after nine
// tenths of the time until the deadline of ctx, or after 30 seconds if ctx has no deadline.
// Handlers and hooks can call [Broker.Publish] until the last client has left.
//
// If ctx ends first, Shutdown closes the remaining connections and returns the error of ctx
// within a few seconds. It does not wait for a hook or a storage driver that blocks. The rest
// of the shutdown follows when that code returns.
//
// Further calls wait until the first one has finished, or their ctx ends. A hook or a
// [Service] may call Shutdown only with a ctx that ends, because Shutdown waits for it.
//
// A [DisconnectObserver] that is still running may publish for up to 5 seconds after the last
// client has left.
func (b *Broker) Shutdown(ctx context.Context) error {
	partsOf(b).clock.Finish(ctx)
	return publicError(partsOf(b).engine.Shutdown(ctx))
}

// Version returns the version of this module in the running binary, such as "v0.11.0". In a build
// from a commit without a tag, the time and the hash of that commit follow.
func Version() string {
	return release.Version()
}

// extension is a hook of this module that keeps messages in the system sessions, and so needs the
// engine. The hook embeds an inventory.Extension, which has this value.
type extension interface {
	// Bind is called by New. hold holds the clients back until something has subscribed. delivered
	// converts a message.
	Bind(b *Broker, e *engine.Broker, set *wiring.Consumers, hold func(name string) *inproc.Hold,
		delivered func(engine.Message, *inproc.Delivery) Message) error
	wiring.Extension
}

func (b *Broker) bindExtensions() error {
	p := partsOf(b)
	var all []error
	for _, h := range p.cfg.hooks {
		if x, ok := inventory.ExtensionOf(h).(extension); ok {
			hold := func(name string) *inproc.Hold { return p.program.Hold(name, "") }
			all = append(all, x.Bind(b, p.engine, p.program.Consumers, hold, deliveredMessage))
			p.program.AddExtension(x)
		}
	}
	return errors.Join(all...)
}
