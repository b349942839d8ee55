package limits

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// TenantLimits are those of one tenant in the whole cluster. 0 means no limit. See tenants.Limits.
type TenantLimits struct {
	Connections       int64
	Sessions          int64
	Subscriptions     int64
	QueuedBytes       int64
	RetainedMessages  int64
	RetainedBytes     int64
	DelayedMessages   int64
	DelayedBytes      int64
	MessagesPerSecond int64
	BytesPerSecond    int64
}

// TenantPolicy is what a tenant may do.
type TenantPolicy struct {
	TenantLimits
	// Refusal is the answer to the tenant's clients if they may not be connected, and otherwise
	// nil.
	Refusal *errs.Error
	// Deleted says that no message may be kept for the tenant.
	Deleted bool
}

// TenantUsage is what a tenant has on one node. See tenants.Usage.
type TenantUsage struct {
	Connections      int64
	Sessions         int64
	Subscriptions    int64
	QueuedBytes      int64
	RetainedMessages int64
	RetainedBytes    int64
	DelayedMessages  int64
	DelayedBytes     int64
}

// TenantEngine is what the Tenants asks the broker.
type TenantEngine interface {
	// HasSession reports whether a client has a session on any node.
	HasSession(clientID string) bool
	// StreamSessions returns the ClientIDs of the sessions that streams have on this node. If
	// tenant is not "", they are only those of that tenant.
	StreamSessions(tenant string) []string
	// Reclaim drops some bytes from the longest queues of a tenant on this node, as far as they
	// have more than floor. It returns the bytes that it has dropped.
	Reclaim(ctx context.Context, a *Account, bytes, floor int64) int64
	// ReviewWaiting makes the broker check what the tenants have in its own sessions. It returns at
	// once, and the caller may hold any lock.
	ReviewWaiting()
}

// TenantDelayed is the publisher of delayed messages.
type TenantDelayed interface {
	// Count returns the number and the size of a tenant's messages.
	Count(tenant string) (messages, bytes int64)
	// CancelAll removes them.
	CancelAll(ctx context.Context, tenant string) error
	// Overdue returns for how long the first message of all has been due. It may be negative.
	Overdue() time.Duration
}

// TenantManager is the part of package tenants that the broker calls.
type TenantManager interface {
	// Answer answers AskManagers.
	Answer(ctx context.Context, request []byte) ([]byte, error)
	// Store writes what it has only in memory. It is called when the last client has gone.
	Store(ctx context.Context)
	// Warnings describes the deletions that this node cannot complete, for the status.
	Warnings() []string
}

// Tenants keeps the limits of tenants in the whole cluster. The engine asks it before it accepts a
// connection, a subscription or a message of a tenant. Package tenants tells it the limits.
//
// Each node counts what is on it, in the accounts of quota.go. Nothing goes through the replicated
// log:
//
//   - Before a node admits a connection, a session or a subscription against a limit, it asks the
//     other nodes for their counts (tenant_admit.go). It reserves a connection or a session while it
//     asks (tenant_reserve.go). Two nodes that ask at the same moment can both take the last subscription.
//   - Each node reports the counts that have changed, four times a second (tenant_report.go). That is
//     enough for queued bytes and rates, and it tells the others what a node had when it fails.
//   - Retained and delayed messages are on all nodes, so each node knows their number.
//
// Tenants.mu guards all tenants. It is taken after the lock of a session or of the replicated
// state, so Tenants does not ask the state or the engine anything while it holds it. A message
// takes only the lock of its tenant's rate. Its methods may be called concurrently.
type Tenants struct {
	engine   TenantEngine
	accounts *Accounts
	cluster  *membership.Member // nil without a cluster
	boot     uint64             // tells this process from earlier ones of the node

	enabled atomic.Bool // there may be limits, so that tenants are followed
	growing chan string // the queues of these tenants have grown much since the last report

	mu       sync.Mutex
	defaults TenantPolicy
	policies map[string]TenantPolicy // of the tenants that have their own
	tenants  map[string]*tenant
	peers    map[string]*peer  // the nodes to which this one reports
	boots    map[string]uint64 // the nodes that have reported to this one
	sweptAt  time.Time
	manager  TenantManager // nil if there is none
	delayed  TenantDelayed // nil if there is none
}

// NewTenants returns the Tenants of a broker. It follows tenants from SetDefaults on.
func NewTenants(engine TenantEngine, accounts *Accounts) *Tenants {
	l := &Tenants{
		engine: engine, accounts: accounts, boot: rand.Uint64(),
		growing:  make(chan string, 64),
		policies: make(map[string]TenantPolicy), tenants: make(map[string]*tenant),
		peers: make(map[string]*peer), boots: make(map[string]uint64),
	}
	return l
}

// JoinCluster makes the Tenants count for a cluster. It is called before the node is started.
func (l *Tenants) JoinCluster(m *membership.Member) {
	l.cluster = m
	m.Handle(countRequest, l.serveCount)
	m.Handle(clientsRequest, l.serveClients)
	m.Handle(reportRequest, l.serveReport)
	m.Handle(reclaimRequest, l.serveReclaim)
	m.Handle(managerRequest, l.serveManager)
	m.State().OnSessionEnded(l.SessionEnded)
}

// IsEnabled reports whether the Tenants follows tenants.
func (l *Tenants) IsEnabled() bool { return l.enabled.Load() }

// SetDefaults sets the limits of the tenants that have no Policy of their own.
func (l *Tenants) SetDefaults(limits TenantLimits) {
	l.enabled.Store(true)
	syncx.Notify(l.accounts.Changed())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.defaults = TenantPolicy{TenantLimits: limits}
	if limits.QueuedBytes > 0 || len(l.tenants) > 0 {
		l.engine.ReviewWaiting()
	}
	now := time.Now()
	for _, t := range l.tenants {
		l.applyPolicy(t, now)
	}
}

// SetPolicy sets the TenantPolicy of a tenant, or gives it the defaults if policy is nil. If it has
// a Refusal, its connections are closed.
func (l *Tenants) SetPolicy(name string, policy *TenantPolicy) {
	l.mu.Lock()
	if policy == nil {
		delete(l.policies, name)
	} else {
		l.policies[name] = *policy
	}
	l.engine.ReviewWaiting()
	var refused []*TenantAdmission
	if t := l.tenants[name]; t != nil {
		l.applyPolicy(t, time.Now())
		if t.policy.Refusal != nil {
			refused = t.places()
		}
	}
	l.mu.Unlock()
	for _, p := range refused {
		p.conn.Close(policy.Refusal)
	}
}

// Policy returns what a tenant may do.
func (l *Tenants) Policy(name string) TenantPolicy {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.policyOf(name)
}

// policyOf is Policy for a caller that holds l.mu.
func (l *Tenants) policyOf(name string) TenantPolicy {
	if own, ok := l.policies[name]; ok {
		return own
	}
	return l.defaults
}

// applyPolicy gives t its present Policy. The caller holds l.mu.
func (l *Tenants) applyPolicy(t *tenant, now time.Time) {
	t.policy = l.policyOf(t.name)
	t.rate.Set(float64(t.policy.MessagesPerSecond), float64(t.policy.BytesPerSecond), now)
	t.observe(t.allowed(), now)
	l.shareQueues(t)
	t.account.touch()
}

// allowed returns the limits of t in the whole cluster. The caller holds Tenants.mu.
func (t *tenant) allowed() counts {
	return counts{
		connections: t.policy.Connections, sessions: t.policy.Sessions,
		subscriptions: t.policy.Subscriptions,
	}
}

// open returns the tenant with a name, and starts to follow it if it is new. The caller holds l.mu.
func (l *Tenants) open(name string, now time.Time) *tenant {
	t := l.tenants[name]
	if t == nil {
		t = &tenant{name: name, account: l.accounts.Open(name), policy: l.policyOf(name)}
		t.limits = t.allowed()
		l.tenants[name] = t
		l.applyPolicy(t, now)
	}
	t.usedAt = now
	return t
}

// SessionEnded notes that the session of a client has ended, so that the client still counts as one
// that returns.
func (l *Tenants) SessionEnded(clientID string) {
	tenant, _ := naming.SplitTenant(clientID)
	if tenant == "" || !l.enabled.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open(tenant, time.Now()).noteEnded(clientID)
}

// Names returns the tenants that have something on this node, or had a short time ago, in no order.
func (l *Tenants) Names() []string { return l.accounts.Names() }

// Usage returns what a tenant has on this node.
func (l *Tenants) Usage(name string) TenantUsage {
	a := l.accounts.Open(name)
	defer l.accounts.Close(a)
	u := TenantUsage{
		Sessions: a.Used(Sessions), Subscriptions: a.Used(Subscriptions),
		QueuedBytes:      a.Used(QueuedBytes),
		RetainedMessages: a.Used(RetainedMessages),
		RetainedBytes:    a.Used(RetainedBytes),
	}
	if delayed := l.Delayed(); delayed != nil {
		u.DelayedMessages, u.DelayedBytes = delayed.Count(name)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.policyOf(name).Deleted { // a deletion leaves these messages, and must not wait for them
		u.QueuedBytes += a.Queues().Waiting
	}
	if t := l.tenants[name]; t != nil {
		u.Connections = int64(len(t.clients))
	}
	return u
}

// Engine returns the broker of the Tenants.
func (l *Tenants) Engine() TenantEngine { return l.engine }

// SetDelayed tells the Tenants who has the delayed messages.
func (l *Tenants) SetDelayed(d TenantDelayed) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delayed = d
}

// Delayed returns the argument of SetDelayed, or nil.
func (l *Tenants) Delayed() TenantDelayed {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delayed
}

// Run follows the tenants until ctx ends. It sleeps while there are none.
func (l *Tenants) Run(ctx context.Context) {
	var sending sync.WaitGroup
	defer sending.Wait()
	for syncx.Await(ctx, l.accounts.Changed()) == nil {
		if l.enabled.Load() {
			l.follow(ctx, &sending)
		}
	}
}

// follow is Run for as long as there is a tenant.
func (l *Tenants) follow(ctx context.Context, sending *sync.WaitGroup) {
	ticker := time.NewTicker(reportInterval)
	defer ticker.Stop()
	for busy := l.tick(time.Now()); busy; {
		l.sendReports(ctx, sending)
		select {
		case <-ticker.C:
			busy = l.tick(time.Now())
		case name := <-l.growing:
			l.reportNow(name)
		case <-ctx.Done():
			return
		}
	}
}

// sweepInterval is how often the tenants are looked at that have not changed.
const sweepInterval = 10 * time.Second

// tick looks at the tenants that have changed, and at all of them now and then. It starts to follow
// those that have got something without a login, as in a failover. It reports whether a tenant
// remains.
func (l *Tenants) tick(now time.Time) bool {
	others := l.otherNodes()
	l.mu.Lock()
	l.setPeers(others, now)
	l.mu.Unlock()
	for _, name := range l.accounts.takeTouched() {
		l.mu.Lock() // for each, so that logins need not wait for all
		l.update(l.open(name, now), now)
		l.mu.Unlock()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.sweptAt) >= sweepInterval {
		l.sweep(now)
	}
	return len(l.tenants) > 0
}

// update draws the conclusions from the counts of t. The caller holds l.mu.
func (l *Tenants) update(t *tenant, now time.Time) {
	t.observe(t.allowed(), now)
	t.noteEffects(now)
	l.noteChanges(t)
}

// sweep updates all tenants, and forgets those that are idle. The caller holds l.mu.
func (l *Tenants) sweep(now time.Time) {
	if len(l.tenants) > 0 {
		l.engine.ReviewWaiting()
	}
	l.sweptAt = now
	for name, t := range l.tenants {
		l.update(t, now)
		if t.isIdle(now) {
			delete(l.tenants, name)
			l.accounts.Close(t.account)
		}
	}
}

// otherNodes returns the members that can be asked.
func (l *Tenants) otherNodes() []string {
	if l.cluster == nil || l.cluster.IsWitness() {
		return nil
	}
	return l.cluster.OtherMembers()
}
