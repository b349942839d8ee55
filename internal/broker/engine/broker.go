package engine

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/lifecycle"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/persist"
	"github.com/shoalmq/shoal/internal/broker/retain"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Broker is the MQTT broker of one node. Package shoal documents its exported methods, all of
// which may be called concurrently.
//
// No goroutine owns it: the reader of a connection, or a caller of the application, does all the
// work for a message itself. Its fields are set before the first connection, are atomic, or have
// their own lock.
type Broker struct {
	*lifecycle.Stage
	control lifecycle.Control

	cfg    Config
	limits limits.Set
	caps   limits.Capabilities
	log    *slog.Logger
	access access.Control
	guard  *guard.Hooks
	hooks  Hooks

	pool         outbox.Pool
	writeBatches sync.Pool // of *outbox.Batch
	batches      sync.Pool // of *Batch
	rings        core.Rings

	index         *topics.Index[target]
	groups        Groups
	waker         *syncx.SetBatcher[string] // for wakeGroups
	withdrawals   withdrawalWatchers
	retainedStore retain.Store
	wills         storedWills
	banList       bans.List
	tables        table.State
	durability    ack.Durability // for messages that do not come from a listener
	connLimits    *limits.ConnectionLimiter
	userLimits    limits.UserLimiter
	rateLimits    atomic.Pointer[limits.RateLimiters] // nil without limits
	bans          *bans.Service
	sessions      Sessions
	broadcasts    broadcasts
	totals        totals
	system        systemQueues
	stillEnding   sync.Map // has each *Session whose end takes longer than RedeliverTimeout
	drops         *monitor.Drops
	tenants       *limits.Tenants
	sawTenant     atomic.Bool    // a Principal with a Tenant has connected
	memory        *memory.Budget // nil without a limit
	loaded        sessionkv.LoadedQueue
	reservedIDs   SystemIDs
	endings       monitor.Endings
	// redeliveries counts messages of shared groups that are being redelivered or relayed, and
	// sessions that wait to redeliver them.
	redeliveries syncx.PendingCount
	lastSince    atomic.Uint64 // see nextSince

	keeper  *persist.Manager
	journal *journal // nil if nothing is stored
	// localWriter writes retained messages, bans and wills to the Storage of a broker without a
	// cluster. It is nil if there is none. Sessions are written through the journal.
	localWriter    *kv.Writer
	bodies         *sessionkv.Bodies // those that sessions share in that Storage
	pager          *pager
	backlog        *limits.Backlog
	lagging        atomic.Pointer[storedFilters]
	longQueues     longQueues
	space          spaceSharing
	cluster        *Cluster         // nil without a cluster
	storeRefusedAt sync.Map         // a time.Time for each *kv.Writer; see mayStillFailElsewhere
	sys            *monitor.SysTree // nil if the $SYS tree is turned off
	waiting        *backpressure.Lines
	hintedShare    atomic.Bool // see hintAtShare
	reviews        access.Reviews[*Conn]
	toFlush        *syncx.Batcher[*Conn] // for flushAcks; each at most once, since it is dirty
	filters        sorted.Counts         // of the subscriptions in index
	tracer         monitor.Tracer
	topicCounts    metrics.TopicCounts
	events         *monitor.EventQueue // nil without observers of retained messages or nodes

	refusalWarnings, lagWarnings *monitor.Warnings
	// Strangers can fill handshakeWarnings, so they are apart from those about accepted clients.
	handshakeWarnings, endWarnings *monitor.Warnings
	hasWarnedOfCounter             atomic.Bool // see warnOfCounter
	connectLines                   limits.ConnectLines
	connectPauses                  limits.Pauses
	depths                         queueDepths
	// qos0Burst is the sum of Conn.burst.
	qos0Burst atomic.Int64
	// acknowledgements that are delayed because of full queues
	heldBack *pace.Wheel[*ack.Pending]

	origin uint64 // identifies this run of the broker in message IDs

	// These change with every message. The padding keeps them away from the fields that every
	// message only reads, which each processor can then keep in its cache.
	_        [128]byte
	numbers  atomic.Uint64 // number of the last message
	counters metrics.Counters
	_        [128]byte

	began time.Time // when New was called
	clock clock.Clock

	values context.Context // the parent of the contexts that the program gets; it never ends
	// hookValues is values for the hooks that run on the goroutine of a connection.
	hookValues context.Context
	life       context.Context // ends when the broker has drained
	kill       context.CancelFunc
	wg         syncx.PendingCount // the goroutines that Shutdown waits for

	wasReady    atomic.Bool // Ready has returned nil
	clientsLeft atomic.Bool // Shutdown has closed all connections

	listeners *lifecycle.Listeners
	conns     connSet
}

// Groups returns the shared groups that have members on this node.
func (b *Broker) Groups() *Groups { return &b.groups }

// RetainedStore returns the retained messages.
func (b *Broker) RetainedStore() *retain.Store { return &b.retainedStore }

// BanList returns the bans.
func (b *Broker) BanList() *bans.List { return &b.banList }

// Bans returns what changes the bans.
func (b *Broker) Bans() *bans.Service { return b.bans }

// ConnectPauses returns what lets new clients wait during a restore.
func (b *Broker) ConnectPauses() *limits.Pauses { return &b.connectPauses }

// Tables returns the records of the tables, which package tables changes.
func (b *Broker) Tables() *table.State { return &b.tables }

// StoreWriter returns the writer to the Storage, or nil if there is none.
func (b *Broker) StoreWriter(space string) *kv.Writer {
	return b.journalOfSpaces(space).KVWriter()
}

// Sessions returns the sessions on this node.
func (b *Broker) Sessions() *Sessions { return &b.sessions }

// ReservedIDs returns the ClientIDs that durable subscriptions use on this
// node.
func (b *Broker) ReservedIDs() *SystemIDs { return &b.reservedIDs }

// Cluster returns the cluster of the broker, or nil if it runs alone.
func (b *Broker) Cluster() *Cluster { return b.cluster }

// Drops returns what reports dropped messages.
func (b *Broker) Drops() *monitor.Drops { return b.drops }

// Counters returns the counters behind Metrics.
func (b *Broker) Counters() *metrics.Counters { return &b.counters }

// TopicCounts returns the counters of the topic filters that an operator has chosen.
func (b *Broker) TopicCounts() *metrics.TopicCounts { return &b.topicCounts }

// Spawn runs fn on a goroutine for which Shutdown waits, unless the broker does not run.
func (b *Broker) Spawn(fn func(life context.Context)) error {
	return b.control.IfRunning(func() { b.wg.Go(func() { fn(b.life) }) })
}

// Origin returns the Origin in the IDs of the messages that this run of the broker accepts.
func (b *Broker) Origin() uint64 { return b.origin }

// New returns a broker without a cluster. It does no I/O and starts no goroutine.
func New(cfg Config) *Broker {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Access.Authenticate == nil {
		cfg.AnyPrincipal = true
	}
	b := &Broker{
		cfg: cfg, caps: cfg.Capabilities, log: cfg.Logger, guard: guard.NewHooks(cfg.Logger),
		hooks: cfg.Hooks, control: lifecycle.New(),
		origin: rand.Uint64(), began: time.Now(),
	}
	b.Stage = b.control.Stage
	b.listeners = lifecycle.NewListeners(lifecycle.ListenersConfig{
		Endpoints: cfg.Endpoints, Foreign: cfg.Listeners, Files: cfg.FileReserve,
		MaxConns: cfg.ConnectionLimits.Broker.Open, Stage: b.Stage, Log: b.log, Go: b.wg.Go,
		Serve: b.serve, HandshakeFailed: b.HandshakeFailed,
	})
	b.clock.Source = cfg.Clock
	if cfg.Clock.Now == nil {
		b.clock.Source = clock.Local()
	}
	b.access.Init(access.Config{
		Funcs: &b.cfg.Access, Guard: b.guard, Log: b.log, Tables: &b.tables, Bans: &b.banList,
		Limits: &b.limits, HasStreams: b.system.HasStreams, IsOwnGroup: b.isOwnGroup,
		IsProtectedGroup: func(name string) bool { return b.system.Names().HasGroup(name) },
		Reserved:         cfg.Hooks.Reserved, ReadOnlySys: cfg.Compatibility.ReadOnlySys,
		KeepSessionsOfDeletedUsers: cfg.Compatibility.KeepSessionsOfDeletedUsers,
		TenantBridges:              cfg.Compatibility.TenantBridges,
		Copies:                     cfg.Hooks.Copies,
	})
	b.reviews = access.NewReviews[*Conn]()
	b.toFlush = syncx.NewBatcher[*Conn]()
	b.heldBack = pace.NewWheel[*ack.Pending]()
	b.waiting = backpressure.NewLines(func(run func(context.Context)) {
		b.wg.Go(func() { run(b.life) })
	})
	b.memory = memory.New(cfg.MemoryLimit)
	b.backlog = limits.NewBacklog((*backlogStore)(b), cfg.BacklogLimit)
	b.space.init(b)
	b.durability = cfg.Durabilities.ForListener("")
	b.connLimits = limits.NewConnectionLimiter(&b.cfg.ConnectionLimits)
	b.SetRateLimits(cfg.RateLimits)
	b.sys = monitor.NewSysTree((*sysSource)(b), cfg.SysInterval)
	b.index = topics.NewIndex[target]()
	b.groups.init()
	b.waker = syncx.NewSetBatcher[string]()
	b.retainedStore.Init(&b.totals.Accounts, b.Nano, b.clockReliable)
	b.sessions.init(b)
	b.broadcasts.init(limits.NewFanout(&b.totals.Accounts, b.listLimit()))
	b.initEvents()
	b.totals.Init()
	b.totals.debtors = syncx.NewSetBatcher[*limits.Account]()
	b.system.init()
	b.tenants = limits.NewTenants((*tenantSource)(b), &b.totals.Accounts)
	b.initLimits()

	b.drops = monitor.NewDrops(monitor.DropsConfig{
		Counters: &b.counters, Log: monitor.NewDropLog(b.log, b.givenLimits, b.limitsInForce),
		Own: &b.system.SystemSettings, Tracer: &b.tracer, HistoryOf: b.sessions.historyOf,
		Writer: (*backlogStore)(b).Writer, Observers: b.hooks.Dropped, Wants: b.hooks.WantsDrop,
		Guard: b.guard,
	})
	b.lagWarnings, b.refusalWarnings = monitor.NewWarnings(), monitor.NewWarnings()
	b.handshakeWarnings, b.endWarnings = monitor.NewWarnings(), monitor.NewWarnings()
	b.keeper = persist.NewManager(persist.Config{
		Storage: cfg.Storage, Log: b.log, Go: b.wg.Go, LeaseLost: b.stopSoon,
		Tables: &b.tables, Retained: &b.retainedStore, Bans: &b.banList,
		Sessions: b.sessions.contents, Wills: b.willContents,
	})
	if b.keeper.Rewrites() {
		b.wills.byKey = new(sync.Map)
	}
	b.localWriter = b.keeper.Writer()
	if b.localWriter != nil {
		b.localWriter.SetDelay(cmp.Or(cfg.WriteDelay, kv.DefaultWriteDelay))
		b.localWriter.CommitTime = &b.counters.CommitTime
		b.journal = b.newLocalJournal(b.localWriter)
		b.bodies = sessionkv.NewBodies(b.localWriter.Write)
		if cfg.Paged {
			b.UsePaging(localPages{cfg.Storage, b.localWriter})
		}
	}
	b.bans = bans.New(bans.Config{
		List: &b.banList, Flapping: cfg.Flapping, Stage: b.Stage, Log: b.log, Writer: b.localWriter,
		Flush:      func(ctx context.Context) error { return b.journal.flush(ctx, b.durability) },
		Disconnect: b.disconnectBanned,
	})
	b.values = b.WithPublic(context.Background())
	b.hookValues = pace.WithoutWaiting(b.values)
	return b
}

// Logger returns the logger of the broker.
func (b *Broker) Logger() *slog.Logger { return b.log }

// NodeName returns the name of this node, or "" without a cluster.
func (b *Broker) NodeName() string {
	if b.cluster == nil {
		return ""
	}
	return b.cluster.Name()
}

// Done returns a channel that is closed when the broker has drained. It is valid after Start.
func (b *Broker) Done() <-chan struct{} { return b.life.Done() }

// WithPublic returns a context for code of the application, which finds its broker there.
func (b *Broker) WithPublic(ctx context.Context) context.Context {
	return access.WithHub(context.WithValue(ctx, ContextKey{}, b.cfg.Public), b.access.Sources())
}

// Start restores the stored state, binds the listeners and starts to serve clients. If it fails, it
// undoes what it has done.
func (b *Broker) Start(ctx context.Context) error {
	prepare := func() { b.life, b.kill = context.WithCancel(b.values) }
	return b.control.Start(ctx, CloseTimeout, prepare, b.start, func(err error, returned bool) {
		if returned {
			b.UndoStart(ctx, err)
		} else {
			b.undoStart(ctx, err, 0)
		}
	})
}

// UndoStart stops a broker whose start has failed for a reason, even if ctx has ended.
func (b *Broker) UndoStart(ctx context.Context, reason error) {
	b.undoStart(ctx, reason, 5*time.Second)
}

func (b *Broker) undoStart(ctx context.Context, reason error, limit time.Duration) {
	b.control.NoteFailedStart(reason)
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	_ = b.Shutdown(stop) // what matters is why the start failed
}

func (b *Broker) start(ctx context.Context) error {
	if err := b.openStorage(ctx); err != nil {
		return err
	}
	b.wg.Go(b.flushAcks)
	b.wg.Go(b.wakeGroups)
	b.wg.Go(b.checkOwnGroups)
	b.wg.Go(b.watchStickyMembers)
	b.wg.Go(b.watchAcks)
	if b.events != nil {
		b.wg.Go(func() { b.events.Run(b.life) })
	}
	b.wg.Go(b.repayDebts)
	b.wg.Go(b.space.run)
	b.wg.Go(b.watchDeclared)
	b.wg.Go(b.letSessionsSleep)
	b.wg.Go(b.runTimers)
	b.wg.Go(b.countLosses)
	b.wg.Go(b.tellLosses)
	b.wg.Go(b.reviewBroadcasts)
	if b.cluster != nil {
		b.wg.Go(b.replicateBroadcasts)
	}
	b.wg.Go(b.reviewWaiting)
	b.wg.Go(func() { b.tenants.Run(b.life) })
	b.drops.Start(b.life, b.wg.Go)
	if b.pager != nil {
		b.wg.Go(b.removeExpired)
	}
	b.wg.Go(func() { b.lagWarnings.Run(b.life, monitor.LogLag(b.log)) })
	b.wg.Go(func() { b.refusalWarnings.Run(b.life, monitor.LogRefusal(b.log)) })
	b.wg.Go(func() { b.handshakeWarnings.Run(b.life, b.logFailures) })
	b.wg.Go(func() { b.endWarnings.Run(b.life, b.logFailures) })
	b.wg.Go(func() { b.heldBack.Run(b.life, func(a *ack.Pending) { a.Finish(packets.Success) }) })
	b.wg.Go(func() { b.memory.Run(b.life) })
	b.wg.Go(b.shed)
	b.startChecks()
	if b.sys != nil {
		b.sys.Start()
		b.wg.Go(func() { b.sys.Run(b.life) })
	}
	if err := b.listeners.Bind(ctx, b.life); err != nil {
		return err
	}
	if b.cluster != nil {
		if err := b.cluster.node.Start(ctx); err != nil {
			return err
		}
	}
	b.control.BecomeRunning()
	if b.cfg.Bridges != nil {
		b.cfg.Bridges.Start(b.life)
	}
	b.listeners.Accept()
	b.wg.Go(b.publishRestored)
	return nil
}

// kickAll closes all connections. If there are other nodes, it distributes the clients among
// them.
func (b *Broker) kickAll(why closeReason) {
	var refs []string
	if why.reference != "" {
		refs = b.cluster.ServerReferences()
	}
	for _, c := range b.conns.all() {
		if len(refs) > 0 {
			why.reference = b.cluster.NextReference(refs)
		}
		c.kick(why)
	}
}

// NewID returns the ID of a message that this node has accepted.
func (b *Broker) NewID() core.ID {
	return core.ID{Origin: b.origin, Number: b.numbers.Add(1)}
}

// Now returns the steady time, by which messages and sessions expire; see package clock.
//
// Timeouts within this process use time.Now, which has a monotonic reading. Bans end at a system
// time.
func (b *Broker) Now() time.Time { return time.Unix(0, b.Nano()) }

// Clock returns the clock of Now, which also has the time that users see.
func (b *Broker) Clock() *clock.Clock { return &b.clock }

// LoadClock gives the clock its stored correction. It follows each change of the tables at once,
// because the next step of a start may already need the time.
func (b *Broker) LoadClock() {
	if r := b.tables.Get(table.Key(clock.Table, clock.Key)); r.Version != 0 {
		b.clock.Load([]byte(r.Value()))
	}
}

// Nano returns Now in Unix nanoseconds.
func (b *Broker) Nano() int64 { return b.clock.Now() }

// clockReliable reports whether Now is reliable. It is not on a node of a cluster that has just
// started and does not know the cluster's time yet. Nothing expires until then.
func (b *Broker) clockReliable() bool {
	return b.cfg.Clock.Now == nil || b.cluster == nil || b.cluster.IsReady()
}
