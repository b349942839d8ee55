package access

import "sync"

// A change of single users advances the Epoch like any other change. But a connection of another
// user need not be checked: Renew carries its decisions into the new epoch. The sessions of absent
// clients are all checked, because nothing finds them by their user.

// mostUsers limits the names that an Epoch keeps. Beyond it, a change concerns all users.
const mostUsers = 1 << 16

// userChanges describes the epochs after first and up to last, which advanceFor has begun.
type userChanges struct {
	mu          sync.RWMutex
	first, last uint32
	latest      map[string]uint32 // the epoch that began with the last change of each user

	due      []string // see TakeDue
	isAllDue bool
}

// advanceFor is Advance for a change of the users with some names, in any tenant.
func (e *Epoch) advanceFor(names []string) {
	u := &e.users
	u.mu.Lock()
	before := e.Now()
	if before != u.last || u.latest == nil || len(u.latest) > mostUsers {
		u.first = before
		u.latest = make(map[string]uint32)
	}
	// If Advance or a lost lease comes in between, Now passes last, and Renew renews nothing.
	e.changes.Add(1)
	u.last = before + 1
	for _, name := range names {
		u.latest[name] = u.last
	}
	u.isAllDue = u.isAllDue || len(u.due)+len(names) > mostUsers
	if !u.isAllDue {
		u.due = append(u.due, names...)
	}
	u.mu.Unlock()
	e.beginPass()
}

// Renew returns the present epoch if all changes since epoch were those of other users. Otherwise
// it returns epoch.
func (e *Epoch) Renew(epoch uint32, user string) uint32 {
	u := &e.users
	u.mu.RLock()
	defer u.mu.RUnlock()
	age := u.last - epoch
	changed, hasChanged := u.latest[user]
	if e.Now() != u.last || age > u.last-u.first || hasChanged && u.last-changed < age {
		return epoch
	}
	return u.last
}

// TakeDue returns the users that have changed since its last call. If isAll is set, any user may
// have changed.
func (e *Epoch) TakeDue() (names []string, isAll bool) {
	u := &e.users
	u.mu.Lock()
	defer u.mu.Unlock()
	names, isAll = u.due, u.isAllDue
	u.due, u.isAllDue = nil, false
	return names, isAll
}

func (u *userChanges) makeAllDue() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.isAllDue = true
}
