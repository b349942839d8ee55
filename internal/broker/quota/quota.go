// Package quota counts how much all clients use together, and how much each tenant uses, and
// enforces limits. Counting needs no lock. The numbers are always exact, and Take never exceeds a
// limit.
package quota

import (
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
	users   int // protected by Book.mu
}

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

	mu    sync.Mutex
	parts map[string]*Account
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
