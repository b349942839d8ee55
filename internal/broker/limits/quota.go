package limits

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// An Account counts how much all clients use together, or how much one tenant uses, and
// enforces limits. Counting rarely needs a lock. The numbers are always exact, and Take never
// exceeds a limit.

// Resource is a kind of thing that is counted.
type Resource int

// These are the kinds.
const (
	Sessions Resource = iota
	Subscriptions
	QueuedBytes
	RetainedMessages
	RetainedBytes
	Resources int = iota
)

var names = [Resources]string{
	"sessions", "subscriptions", "queued_bytes", "retained_messages",
	"retained_bytes",
}

// String returns the name of the kind in metrics.
func (k Resource) String() string { return names[k] }

// Quota has the maximum for each kind. 0 means no limit.
type Quota [Resources]int64

var noLimits = new(Quota)

// Any reports whether there is any limit.
func (l Quota) Any() bool { return l != Quota{} }

// Account counts what one tenant uses. It also adds everything to the account of all tenants
// together.
type Account struct {
	whole    *Account // the account of all together; nil in that account itself
	name     string
	limits   atomic.Pointer[Quota] // none in the account of a tenant, which has a queueShare
	used     [Resources]atomic.Int64
	refused  [Resources]atomic.Uint64
	accounts *Accounts   // nil in the accounts that are not those of tenants
	touched  atomic.Bool // accounts.touched has the account
	users    int         // protected by Accounts.mu
	queueCounts
	listedCounts
}

// touch makes Accounts.takeTouched name the tenant. The account calls it after each change, except
// for those of queued bytes without a queueShare.
func (a *Account) touch() {
	if a == nil || a.accounts == nil || a.touched.Load() {
		return
	}
	a.accounts.mu.Lock()
	defer a.accounts.mu.Unlock()
	if a.users > 0 {
		a.touched.Store(true)
		a.accounts.touched[a] = struct{}{}
		syncx.Notify(a.accounts.changed)
	}
}

// takeUpTo is Take for one thing, with most as the limit of the tenant, if there is one.
func (a *Account) takeUpTo(k Resource, most int64) bool {
	if a.whole == nil {
		return a.Take(k, 1)
	}
	if a.used[k].Add(1) > most {
		a.used[k].Add(-1)
		a.Refuse(k)
		return false
	}
	if !a.whole.Take(k, 1) {
		a.used[k].Add(-1)
		return false
	}
	a.touch()
	return true
}

// isEmpty reports whether nothing is in use.
func (a *Account) isEmpty() bool {
	return a.Used(Sessions) == 0 && a.Used(RetainedMessages) == 0 && a.waiting.Load() == 0
}

// Tenant returns the name of the account, which is "" for that of all together.
func (a *Account) Tenant() string { return a.name }

// Take adds n to a kind, unless this would exceed a limit. Then it changes nothing and returns
// false.
func (a *Account) Take(k Resource, n int64) bool {
	for at := a; at != nil; at = at.whole {
		limit := at.limits.Load()[k]
		if now := at.used[k].Add(n); n > 0 && limit > 0 && now > limit {
			for back := a; back != at.whole; back = back.whole {
				back.used[k].Add(-n)
			}
			a.Refuse(k)
			return false
		}
	}
	a.touch()
	return true
}

// Add adds n to a kind without a check, for things that exist already. A negative n subtracts.
func (a *Account) Add(k Resource, n int64) {
	for at := a; at != nil; at = at.whole {
		at.used[k].Add(n)
	}
	if a != nil && a.accounts != nil && (k != QueuedBytes || a.HasShare()) {
		a.touch()
	}
}

// Room reports whether Take would succeed now. For QueuedBytes, see Denier.
func (a *Account) Room(k Resource, n int64) bool {
	for ; a != nil; a = a.whole {
		if limit := a.limits.Load()[k]; limit > 0 && a.used[k].Load()+n > limit {
			return false
		}
	}
	return true
}

// Refuse counts a refusal, for callers that have used Room instead of Take.
func (a *Account) Refuse(k Resource) {
	for at := a; at != nil; at = at.whole {
		at.refused[k].Add(1)
	}
	a.touch()
}

// Used returns how much of a kind is in use.
func (a *Account) Used(k Resource) int64 { return a.used[k].Load() }

// Limit returns the limit that the account has on this node for a kind, or 0.
func (a *Account) Limit(k Resource) int64 { return a.limits.Load()[k] }

// Refused returns how often a limit of a kind was reached.
func (a *Account) Refused(k Resource) uint64 { return a.refused[k].Load() }

// Accounts has the account of all tenants together, and the accounts of the tenants that are in
// use.
type Accounts struct {
	Whole Account
	// Own counts the system sessions. It has no limits, and is no part of Whole.
	Own Account
	// Streams is like Own for the histories of streams, which UsedByAll leaves out.
	Streams Account

	mu      sync.Mutex
	parts   map[string]*Account
	touched map[*Account]struct{}
	changed chan struct{} // see Changed
}

// Changed returns a channel that has an element when an account was touched.
func (b *Accounts) Changed() chan struct{} { return b.changed }

// takeTouched returns the tenants whose accounts were touched since the last call, in no order.
func (b *Accounts) takeTouched() (names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for a := range b.touched {
		a.touched.Store(false)
		names = append(names, a.name)
	}
	if len(names) > 0 {
		b.touched = make(map[*Account]struct{}) // an emptied map would be as slow to read as before
	}
	return names
}

// Names returns the tenants with accounts, in no order.
func (b *Accounts) Names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.parts))
}

// Init prepares the accounts, without limits.
func (b *Accounts) Init() {
	b.Whole.limits.Store(noLimits)
	b.Own.limits.Store(noLimits)
	b.Streams.limits.Store(noLimits)
	b.parts = make(map[string]*Account)
	b.touched = make(map[*Account]struct{})
	b.changed = make(chan struct{}, 1)
}

// Set changes the limits for all tenants together. Things that exceed the new limits remain.
func (b *Accounts) Set(whole Quota) { b.Whole.limits.Store(&whole) }

// Open returns the account of a tenant. It exists until Close has been called as often as Open. For
// "" it returns an account without a tenant.
func (b *Accounts) Open(name string) *Account {
	if name == "" {
		return &b.Whole
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	a := b.parts[name]
	if a == nil {
		a = &Account{whole: &b.Whole, name: strings.Clone(name), accounts: b}
		a.limits.Store(noLimits)
		b.parts[a.name] = a
	}
	a.users++
	return a
}

// Find returns the account of a tenant, or nil if none is open.
func (b *Accounts) Find(name string) *Account {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.parts[name]
}

// Close releases an account of Open. The caller must have subtracted everything that it had added.
func (b *Accounts) Close(a *Account) {
	if a.accounts == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	a.users--
	if a.users == 0 {
		delete(b.parts, a.name)
		delete(b.touched, a)
	}
}

// UsedByAll returns how much of a kind the clients and the system sessions use together.
func (b *Accounts) UsedByAll(k Resource) int64 { return b.Whole.Used(k) + b.Own.Used(k) }

// Parts returns the number of tenants with accounts.
func (b *Accounts) Parts() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.parts)
}
