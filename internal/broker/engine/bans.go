package engine

import (
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/packets"
)

// checkBans refuses the CONNECT of a banned client, by what is known before the authentication. If
// there are tenants, that is not its ClientID: the ban of one client must not hit those of others.
func (c *Conn) checkBans(p *packets.Connect) error {
	id := p.ClientID
	if c.b.sawTenant.Load() {
		id = ""
	}
	ban := c.b.banList.Find(id, p.UserName.Value, ipnet.Of(c.remote), time.Now())
	if ban != nil {
		return ban.Refusal()
	}
	return nil
}

// checkSentClientID refuses a client without a tenant if the ClientID that it has sent is banned.
func (c *Conn) checkSentClientID(id string) error {
	if c.principal.Tenant != "" || c.principal.ClientID == "" {
		return nil // the check of its final ClientID is enough
	}
	if ban := c.b.banList.Find(id, "", netip.Addr{}, time.Now()); ban != nil {
		return ban.Refusal()
	}
	return nil
}

// identity is the authenticated client of a connection.
type identity struct {
	clientID  string
	principal *access.Principal
	// discards counts the calls of discardDecisions.
	discards uint32
	// isAmbiguous is set while the Reviewer's last answer may mean that the user was deleted.
	isAmbiguous bool
}

// outdateRights stops the messages for the client until it has been checked again. A check that is
// running does not count.
func (c *Conn) outdateRights() { c.replaceIdentity(func(*identity) {}) }

// replaceIdentity replaces Conn.who by a changed copy, which outdates the last check.
func (c *Conn) replaceIdentity(change func(*identity)) {
	for who := c.who.Load(); who != nil; who = c.who.Load() {
		next := *who
		change(&next)
		if c.who.CompareAndSwap(who, &next) {
			return
		}
	}
}

// banned returns the ban that applies to an authenticated client, or nil.
func (c *Conn) banned() *bans.Ban {
	who := c.who.Load()
	if who == nil || c.local != nil {
		return nil
	}
	address := ipnet.Of(c.remote)
	return c.b.banList.Find(who.clientID, who.principal.Name, address, time.Now())
}

// kickBanned ends the connection of a banned client, which gets no message meanwhile.
func (c *Conn) kickBanned(ban *bans.Ban) {
	if c.local != nil { // a banned user may have the name of one of the broker's own sessions
		return
	}
	c.outdateRights()
	c.kick(closeReason{code: packets.Banned, reason: ban.Refusal().Reason})
}

// disconnectBanned ends the connections that a ban applies to. Connections that are being set up
// check the bans themselves.
func (b *Broker) disconnectBanned(ban bans.Ban) {
	if ban.ClientID != "" {
		s := b.sessions.liveSession(ban.ClientID)
		if s == nil {
			return
		}
		if c := s.currentConn(); c != nil {
			c.kickBanned(&ban)
		}
		return
	}
	if ban.Principal != "" {
		for _, c := range b.conns.ofUser(ban.Principal) {
			c.kickBanned(&ban)
		}
		return
	}
	for c := range b.conns.locked {
		if ipnet.Contains(ban.Address, ipnet.Of(c.remote)) {
			c.kickBanned(&ban)
		}
	}
}

// DisconnectAllBanned ends the connections of all banned clients, after the bans were replaced.
func (b *Broker) DisconnectAllBanned() {
	for c := range b.conns.locked {
		if ban := c.banned(); ban != nil {
			c.kickBanned(ban)
		}
	}
}
