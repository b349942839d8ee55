package tenants

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// Config has the options of a [Manager].
type Config struct {
	// Defaults are the limits of a tenant where it has none of its own. Give all nodes the same
	// values.
	Defaults Limits
	// Delete deletes the application's own data for a tenant, such as its users. It may be nil. One
	// node calls it while the tenant is being deleted, and again after an error or a panic. After a
	// failure of that node, another one may call it once more.
	Delete func(ctx context.Context, tenant string) error
	Logger *slog.Logger // default: slog.Default
}

// Manager applies the limits and the states of the tenants on one node, and lets the application
// change them for all nodes. Pass it to [shoal.WithHook]. Its methods may be called concurrently.
type Manager struct {
	cfg Config

	state    *inventory.Startup // loaded once the limiter has the records, and the rest is set
	broker   *shoal.Broker
	table    *shoal.Table
	meter    meter
	deletion chan struct{} // a tenant is to be deleted
	listing  nameListing   // the results of knownNames

	mu       sync.Mutex
	defaults Limits
	records  map[string]record // nil until they are loaded
	// obstacles says, for each tenant that this node is deleting, why the last attempt has failed.
	obstacles map[string]string
}

// New returns a Manager.
func New(c Config) (*Manager, error) {
	if err := c.Defaults.check(); err != nil {
		return nil, fmt.Errorf("tenants: Config.Defaults: %w", err)
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return &Manager{
		cfg: c, defaults: c.Defaults, obstacles: make(map[string]string),
		state: inventory.NewStartup(errNotRunning), deletion: make(chan struct{}, 1),
		listing: new(sorted.Listing[struct{}, string]),
	}, nil
}

// Services implements [shoal.ServiceHook].
func (m *Manager) Services() []shoal.Service {
	m.state.Expect()
	return []shoal.Service{{Name: inventory.TenantsService, Run: m.run}}
}

// Run is needed only for a Manager that was not passed to [shoal.WithHook]. It runs the Manager
// until ctx ends or the broker stops. The limits stay as they are when it has returned.
func (m *Manager) Run(ctx context.Context, b *shoal.Broker) error {
	if err := b.RunService(ctx, m.Services()[0]); err != nil {
		return err
	}
	m.state.SetStopped()
	return nil
}

// run follows the records of the tenants, stores their traffic and completes deletions.
func (m *Manager) run(ctx context.Context, b *shoal.Broker, _ func(error)) error {
	err := m.state.Bind(ctx, b, func() {
		m.broker = b
		m.table = b.Table(tableName)
		m.meter.init(b.Table(trafficTableName), m)
	})
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begin := sync.OnceFunc(func() {
		limiterOf(m).SetManager(forBroker{m})
		m.state.SetLoaded()
		wg.Go(func() { m.meter.run(ctx) })
		wg.Go(func() { m.runDeletions(ctx) })
	})
	return m.table.Watch(ctx, func(ctx context.Context, names []string) {
		if m.follow(ctx, names) == nil { // reads fail only when the watch ends
			begin()
		}
	})
}

// forBroker has the methods that only the broker calls.
type forBroker struct{ m *Manager }

func (f forBroker) Answer(ctx context.Context, request []byte) ([]byte, error) {
	return f.m.answer(ctx, request)
}

func (f forBroker) Store(ctx context.Context) { f.m.meter.store(ctx) }

func (f forBroker) Warnings() []string {
	texts := f.m.warnings()
	dropping := limiterOf(f.m).Dropping()
	for _, tenant := range dropping[:min(len(dropping), maxWarnings)] {
		texts = append(texts, fmt.Sprintf("the tenant %q loses messages at its limit of queued bytes; "+
			"raise that, or empty its queues", tenant))
	}
	return texts
}

// follow applies the records with these names, or all if names is nil.
func (m *Manager) follow(ctx context.Context, names []string) error {
	var changed []shoal.Record
	for _, name := range names {
		stored, err := m.table.Get(ctx, name)
		if err != nil {
			return err
		}
		changed = append(changed, stored)
	}
	if names == nil {
		err := eachRecord(ctx, m.table, shoal.TableListOptions{}, func(r shoal.Record) bool {
			changed = append(changed, r)
			return true
		})
		if err != nil {
			return err
		}
	}
	for _, err := range m.apply(changed, names == nil) {
		m.cfg.Logger.Error("the clients of a tenant are refused", "error", err)
	}
	return nil
}

// apply gives records to the limiter, and returns the errors of those that are damaged. If these
// are all, the other tenants get the defaults.
func (m *Manager) apply(changed []shoal.Record, all bool) (damaged []error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.records
	if all {
		m.records = make(map[string]record, len(changed))
		m.applyDefaults()
	}
	for _, stored := range changed {
		if stored.Version == 0 {
			delete(m.records, stored.Key)
			limiterOf(m).SetPolicy(stored.Key, nil)
			continue
		}
		r, err := decode(stored)
		if err != nil {
			damaged = append(damaged, err)
		}
		m.records[stored.Key] = r
		limiterOf(m).SetPolicy(stored.Key, policyOf(r, m.defaults))
		if r.State == Deleting {
			syncx.Notify(m.deletion)
		}
	}
	if !all {
		return damaged
	}
	for name := range before {
		if _, stays := m.records[name]; !stays {
			limiterOf(m).SetPolicy(name, nil)
		}
	}
	return damaged
}

// applyDefaults gives the defaults to the limiter and the status. The caller holds m.mu.
func (m *Manager) applyDefaults() {
	limits := forLimiter(m.defaults)
	limiterOf(m).SetDefaults(limits)
	inventory.Of(m.broker).SetCommon("tenants.Config.Defaults (tenants.defaults)", fmt.Sprint(limits))
}

func policyOf(r record, defaults Limits) *limits.TenantPolicy {
	policy := &limits.TenantPolicy{
		TenantLimits: forLimiter(effective(r.Limits, defaults)), Deleted: r.State.isGone(),
	}
	if r.State != Active {
		policy.Refusal = &errs.Error{
			ReasonCode: packets.NotAuthorized, Reason: "your tenant is suspended",
		}
	}
	if policy.Deleted {
		policy.Refusal.Reason = "your tenant was deleted"
	}
	return policy
}

// recordOf returns the record of a tenant, and whether it is stored.
func (m *Manager) recordOf(name string) (r record, stored bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, stored = m.records[name]
	if !stored {
		r.State = Active
	}
	return r, stored
}

// SetDefaults replaces [Config].Defaults. It affects only this node; call it on each.
func (m *Manager) SetDefaults(defaults Limits) error {
	if err := defaults.check(); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.defaults = defaults
	if m.records == nil {
		return nil
	}
	m.applyDefaults()
	for name, r := range m.records {
		limiterOf(m).SetPolicy(name, policyOf(r, defaults))
	}
	return nil
}

// InterceptConnect implements [shoal.ConnectInterceptor]. It lets the client of a tenant wait until
// the records are loaded, since the tenant may be suspended.
func (m *Manager) InterceptConnect(ctx context.Context, e *shoal.ConnectEvent) error {
	if e.Client.Tenant == "" {
		return nil
	}
	return m.state.Await(ctx)
}

var errNotRunning = &shoal.Error{
	ReasonCode: packets.ServerUnavailable, Reason: "the tenants are not loaded",
	Err: errors.New("pass the tenants.Manager to shoal.WithHook on each node that serves clients"),
}

// limiterOf returns what keeps the limits on this node. partsOf in package shoal says why that is
// no field.
func limiterOf(m *Manager) *limits.Tenants { return inventory.Of(m.broker).Tenancy() }
