// Package quota counts how much all clients use together, and how much each tenant uses, and
// enforces limits. Counting needs no lock. The numbers are always exact, and Take never exceeds a
// limit.
package quota

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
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

// Any reports whether there is any limit.
func (l Limits) Any() bool { return l != Limits{} }

// Account counts what one tenant uses. It also adds everything to the account of all tenants
// together.
type Account struct {
	whole   *Account // the account of all together; nil in that account itself
	name    string
	limits  *atomic.Pointer[Limits] // shared by all tenants
	used    [Kinds]atomic.Int64
	refused [Kinds]atomic.Uint64
	share   atomic.Pointer[Share] // nil unless the tenant's queues have a limit in the cluster
	users   int                   // protected by Book.mu
}

// Share is this node's part of the limit that a tenant has for QueuedBytes in the whole cluster.
type Share struct {
	Most int64
	// Report gets the name of the tenant, if it has room, when more than ReportAt are in use.
	ReportAt int64
	Report   chan<- string
}

// ShareQueues sets a further limit for QueuedBytes. s may be nil.
func (a *Account) ShareQueues(s *Share) { a.share.Store(s) }

// HasShare reports whether ShareQueues has set a limit.
func (a *Account) HasShare() bool { return a.share.Load() != nil }

// withinShare reports whether the Share allows n more bytes in the queues.
func (a *Account) withinShare(n int64) bool {
	s := a.share.Load()
	if s == nil {
		return true
	}
	used := a.used[QueuedBytes].Load()
	if used > s.ReportAt {
		select {
		case s.Report <- a.name:
		default:
		}
	}
	return used+n <= s.Most
}

// TakeUpTo is Take for one thing, with most in place of the limit of the tenant, if there is one.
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
	return true
}

// IsEmpty reports whether nothing is in use.
func (a *Account) IsEmpty() bool {
	return a.Used(Sessions) == 0 && a.Used(RetainedMessages) == 0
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
	return true
}

// Add adds n to a kind without a check, for things that exist already. A negative n subtracts.
func (a *Account) Add(k Kind, n int64) {
	for ; a != nil; a = a.whole {
		a.used[k].Add(n)
	}
}

// Room reports whether Take would succeed now.
func (a *Account) Room(k Kind, n int64) bool {
	if k == QueuedBytes && !a.withinShare(n) {
		return false
	}
	for ; a != nil; a = a.whole {
		if limit := a.limits.Load()[k]; limit > 0 && a.used[k].Load()+n > limit {
			return false
		}
	}
	return true
}

// Refuse counts a refusal, for callers that have used Room instead of Take.
func (a *Account) Refuse(k Kind) {
	for ; a != nil; a = a.whole {
		a.refused[k].Add(1)
	}
}

// Used returns how much of a kind is in use.
func (a *Account) Used(k Kind) int64 { return a.used[k].Load() }

// Refused returns how often a limit of a kind was reached.
func (a *Account) Refused(k Kind) uint64 { return a.refused[k].Load() }

// Book has the account of all tenants together, and the accounts of the tenants that are in use.
type Book struct {
	Whole Account

	whole, part atomic.Pointer[Limits]

	mu     sync.Mutex
	parts  map[string]*Account
	opened func() // see OnOpen; it may be nil
}

// OnOpen has fn called, with the lock held, when a tenant gets an account. It must be called before
// the first Open.
func (b *Book) OnOpen(fn func()) { b.opened = fn }

// PartLimits returns the limits for each tenant.
func (b *Book) PartLimits() Limits { return *b.part.Load() }

// Names returns the tenants with accounts, in no order.
func (b *Book) Names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Collect(maps.Keys(b.parts))
}

// Init sets the limits for all tenants together, and for each tenant.
func (b *Book) Init(whole, part Limits) {
	b.Set(whole, part)
	b.Whole.limits = &b.whole
	b.parts = make(map[string]*Account)
}

// Set changes the limits. Things that exceed the new limits remain.
func (b *Book) Set(whole, part Limits) {
	b.whole.Store(&whole)
	b.part.Store(&part)
}

// Open returns the account of a tenant. It exists until Close has been called as often as Open. For
// "" it returns an account without a tenant.
func (b *Book) Open(name string) *Account {
	if name == "" {
		return &b.Whole
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	a := b.parts[name]
	if a == nil {
		a = &Account{whole: &b.Whole, name: name, limits: &b.part}
		b.parts[name] = a
		if b.opened != nil {
			b.opened()
		}
	}
	a.users++
	return a
}

// Close releases an account of Open. The caller must have subtracted everything that it had added.
func (b *Book) Close(a *Account) {
	if a == &b.Whole {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	a.users--
	if a.users == 0 {
		delete(b.parts, a.name)
	}
}

// Parts returns the number of tenants with accounts.
func (b *Book) Parts() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.parts)
}
