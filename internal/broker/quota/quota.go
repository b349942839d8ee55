// Package quota counts how much all clients use together, and how much each tenant uses, and
// enforces limits. Counting rarely needs a lock. The numbers are always exact, and Take never
// exceeds a limit.
package quota

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Kind is a kind of thing that is counted.
type Kind int

// These are the kinds.
const (
	Sessions Kind = iota
	Subscriptions
	QueuedBytes
	RetainedMessages
	RetainedBytes
	Kinds int = iota
)

var names = [Kinds]string{
	"sessions", "subscriptions", "queued_bytes", "retained_messages",
	"retained_bytes",
}

// String returns the name of the kind in metrics.
func (k Kind) String() string { return names[k] }

// Limits has the maximum for each kind. 0 means no limit.
type Limits [Kinds]int64

var noLimits = new(Limits)

// Any reports whether there is any limit.
func (l Limits) Any() bool { return l != Limits{} }

// Account counts what one tenant uses. It also adds everything to the account of all tenants
// together.
type Account struct {
	whole    *Account // the account of all together; nil in that account itself
	name     string
	limits   atomic.Pointer[Limits] // none in the account of a tenant, which has a Share
	used     [Kinds]atomic.Int64
	refused  [Kinds]atomic.Uint64
	accounts *Accounts   // nil in the accounts that are not those of tenants
	touched  atomic.Bool // accounts.touched has the account
	users    int         // protected by Accounts.mu
	queueCounts
	listedCounts
}

// Touch makes Accounts.TakeTouched name the tenant. The account calls it after each change, except
// for those of queued bytes without a Share.
func (a *Account) Touch() {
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

// TakeUpTo is Take for one thing, with most as the limit of the tenant, if there is one.
func (a *Account) TakeUpTo(k Kind, most int64) bool {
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
	a.Touch()
	return true
}

// IsEmpty reports whether nothing is in use.
func (a *Account) IsEmpty() bool {
	return a.Used(Sessions) == 0 && a.Used(RetainedMessages) == 0 && a.waiting.Load() == 0
}

// Tenant returns the name of the account, which is "" for that of all together.
func (a *Account) Tenant() string { return a.name }

// Take adds n to a kind, unless this would exceed a limit. Then it changes nothing and returns
// false.
func (a *Account) Take(k Kind, n int64) bool {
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
	a.Touch()
	return true
}

// Add adds n to a kind without a check, for things that exist already. A negative n subtracts.
func (a *Account) Add(k Kind, n int64) {
	for at := a; at != nil; at = at.whole {
		at.used[k].Add(n)
	}
	if a != nil && a.accounts != nil && (k != QueuedBytes || a.HasShare()) {
		a.Touch()
	}
}

// Room reports whether Take would succeed now. For QueuedBytes, see Denier.
func (a *Account) Room(k Kind, n int64) bool {
	for ; a != nil; a = a.whole {
		if limit := a.limits.Load()[k]; limit > 0 && a.used[k].Load()+n > limit {
			return false
		}
	}
	return true
}

// Refuse counts a refusal, for callers that have used Room instead of Take.
func (a *Account) Refuse(k Kind) {
	for at := a; at != nil; at = at.whole {
		at.refused[k].Add(1)
	}
	a.Touch()
}

// Used returns how much of a kind is in use.
func (a *Account) Used(k Kind) int64 { return a.used[k].Load() }

// Limit returns the limit that the account has on this node for a kind, or 0.
func (a *Account) Limit(k Kind) int64 { return a.limits.Load()[k] }

// Refused returns how often a limit of a kind was reached.
func (a *Account) Refused(k Kind) uint64 { return a.refused[k].Load() }

// Accounts has the account of all tenants together, and the accounts of the tenants that are in
// use.
type Accounts struct {
	Whole Account
	// Own counts the broker's own sessions. It has no limits, and is no part of Whole.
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

// TakeTouched returns the tenants whose accounts were touched since the last call, in no order.
func (b *Accounts) TakeTouched() (names []string) {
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
func (b *Accounts) Set(whole Limits) { b.Whole.limits.Store(&whole) }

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

// UsedByAll returns how much of a kind the clients and the broker's own sessions use together.
func (b *Accounts) UsedByAll(k Kind) int64 { return b.Whole.Used(k) + b.Own.Used(k) }

// Parts returns the number of tenants with accounts.
func (b *Accounts) Parts() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.parts)
}
