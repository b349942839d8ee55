package source

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Invalidate makes a change of one user effective at once. name is a user name or a ClientID. It
// removes the cached answers for the name, and the broker checks its clients again. So do the other
// nodes of a cluster, as after Broker.InvalidateAuthorization, unless Config.Local is set.
func (a *Authenticator) Invalidate(name string) {
	a.forget(name)
	a.report()
}

// InvalidateAll is Invalidate for all names.
func (a *Authenticator) InvalidateAll() {
	a.epoch.Add(1)
	c := cachesOf(a)
	c.proofs.clear()
	c.users.clear()
	c.lists.clear()
	c.decisions.clear()
	a.report()
}

// OnInvalidate adds a function that is called after each call of Invalidate and InvalidateAll, on
// the same goroutine. The broker needs none: it learns of these calls by itself.
func (a *Authenticator) OnInvalidate(fn func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.hearers = append(a.hearers, fn)
}

// report tells the broker and the functions of OnInvalidate of a change.
func (a *Authenticator) report() {
	a.link.CheckHere()
	if !a.cfg.Local {
		a.link.TellOthers()
	}
	a.tellHearers()
}

// usersChanged is Invalidate for a source with Config.Local, and for names that are those of users.
// The broker leaves out the connections of other users.
func (a *Authenticator) usersChanged(names []string) {
	a.epoch.Add(1)
	if a.hasLent.Load() {
		a.link.CheckHere()
	} else {
		a.link.CheckUsersHere(names)
	}
	a.tellHearers()
}

func (a *Authenticator) tellHearers() {
	a.mu.Lock()
	hearers := slices.Clone(a.hearers)
	a.mu.Unlock()
	for _, fn := range hearers {
		fn()
	}
}

// forget removes the cached answers that were asked for by a name, or that have it as the user's.
func (a *Authenticator) forget(name string) {
	a.epoch.Add(1) // so that answers to current queries are not cached
	c := cachesOf(a)
	c.users.drop(a.label(name), name)
	c.lists.drop(name)
	c.decisions.drop(name)
}

// expireAll leaves the cached answers only for Config.WhenDown.
func (a *Authenticator) expireAll() {
	a.epoch.Add(1)
	c := cachesOf(a)
	c.users.expire()
	c.lists.expire()
	c.decisions.expire()
}

// recheckAll has all clients checked at the interval Config.Recheck, unless the broker's regular
// reviews do that. They are too rare for a short interval, and a wrapper may not pass them on.
func (a *Authenticator) recheckAll() {
	tick := time.NewTicker(a.cfg.Recheck)
	defer tick.Stop()
	for syncx.Await(a.life, tick.C) == nil {
		if a.cfg.Recheck < access.RecheckInterval || !a.isReviewed.Load() {
			a.expireAll()
			a.link.RefreshHere()
			a.tellHearers()
		}
	}
}
