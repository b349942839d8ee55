package engine

import (
	"iter"

	"github.com/shoalmq/shoal/internal/broker/access"
)

// After a change of single users, only their connections are checked, and those whose principal is
// not findable. Such a principal may be made of several users, or have another name than its user.

// renewRights carries the last check into the present epoch, if only other users have changed since
// that check. It reports whether the epoch of the check has changed. The caller holds the session's
// lock.
func (c *Conn) renewRights() bool {
	if c.check.who == nil {
		return false
	}
	epoch := c.b.access.Renew(c.check.epoch, c.check.who.principal)
	isRenewed := epoch != c.check.epoch
	c.check.epoch = epoch
	return isRenewed
}

// leaveRights gives the session the renewed check of a connection that has just ended. The session
// must be offline already, so that the pass after a later change counts the client as offline. The
// caller holds the session's lock.
func (c *Conn) leaveRights() {
	if c.s.rightsStamp != 0 && !c.areRightsOutdated() {
		c.s.rightsStamp = access.StampOf(c.check.epoch)
	}
}

// outdatedAfter is allOutdated for a change of the users with some names.
func (b *Broker) outdatedAfter(names []string) iter.Seq[*Session] {
	return func(yield func(*Session) bool) {
		for _, c := range b.conns.dependingOn(names) {
			s := b.sessions.liveSession(c.who.Load().clientID)
			if s != nil && s.needsCheck() && !yield(s) {
				return
			}
		}
		if b.hasAbsentClients() { // asked last, to include a client that has just left
			b.allOutdated()(yield)
		}
	}
}

// hasAbsentClients reads both counts under one lock. A new client could otherwise connect between
// the two reads, and make up for an offline one.
func (b *Broker) hasAbsentClients() bool {
	r := &b.sessions
	r.mu.RLock()
	defer r.mu.RUnlock()
	return int64(r.records.Len()-r.own) != b.counters.Online.Load()
}
