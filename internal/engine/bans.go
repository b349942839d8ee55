package engine

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Ban is the internal form of shoal.Ban, which has the documentation.
type Ban struct {
	ClientID  string
	Principal string
	Address   netip.Prefix
	Until     time.Time
	Reason    string
}

// maxBans is how many bans a broker, or a cluster, keeps.
const maxBans = 100_000

// Bans returns the bans that are in effect, in a fixed order.
func (b *Broker) Bans() []Ban { return b.bans.list(time.Now()) }

// ChangeBan adds a ban, or removes it if lift is set, on all nodes. found reports whether the
// clients were banned before.
func (b *Broker) ChangeBan(ctx context.Context, ban Ban, lift bool) (found bool, err error) {
	if err := b.Running(); err != nil {
		return false, err
	}
	now := time.Now()
	if ban, err = ban.normal(now, lift); err != nil {
		return false, err
	}
	if b.cluster != nil {
		result, err := b.cluster.c.Propose(ctx, banCommand(ban, lift, now))
		if err != nil {
			return false, err
		}
		if err, failed := result.(error); failed {
			return false, err
		}
		found, _ = result.(bool)
		if err := b.cluster.c.Barrier(ctx); err != nil { // until all nodes know the ban
			return found, err
		}
		if b.cluster.commonLog != nil {
			return found, b.cluster.keeper.askKeeper(ctx, 0)
		}
		return found, nil
	}
	if found, err = b.applyBan(ban, lift, now); err != nil || b.journal == nil {
		return found, err
	}
	return found, b.journal.flush(ctx, b.durability)
}

// applyBan adds or removes a ban. In a cluster, all nodes call it in the same order and with the
// time of the proposer, so they get the same result.
func (b *Broker) applyBan(ban Ban, lift bool, now time.Time) (found bool, err error) {
	change := func() (ops []Op) {
		var swept []Ban
		if found, swept, err = b.bans.change(ban, lift, now); err != nil {
			return nil
		}
		for _, s := range swept {
			ops = append(ops, s.op(true))
		}
		return append(ops, ban.op(lift))
	}
	if b.cluster != nil {
		b.cluster.keeper.keep(change)
	} else if ops := change(); err == nil && b.journal != nil {
		b.ownLog.write(ops...)
	}
	if err != nil {
		return false, err
	}
	if !lift {
		b.disconnectBanned(&ban)
	}
	return found, nil
}

// normal validates a ban and normalises it for comparison.
func (ban Ban) normal(now time.Time, lift bool) (Ban, error) {
	set := 0
	for _, is := range []bool{ban.ClientID != "", ban.Principal != "", ban.Address.IsValid()} {
		if is {
			set++
		}
	}
	if set != 1 {
		return ban, errors.New("shoal: Ban: set exactly one of ClientID, Principal and Address")
	}
	if ban.Address.IsValid() {
		ban.Address = normalPrefix(ban.Address)
	}
	const longest = 65_535 // the longest MQTT string
	if name := ban.ClientID + ban.Principal; len(name) > longest || len(ban.Reason) > longest {
		return ban, fmt.Errorf("shoal: Ban: a name of %d bytes and a Reason of %d; at most %d each are possible", len(name), len(ban.Reason), longest)
	}
	if lift {
		return Ban{ClientID: ban.ClientID, Principal: ban.Principal, Address: ban.Address}, nil
	}
	if !ban.Until.IsZero() && !ban.Until.After(now) {
		return ban, errors.New("shoal: Ban: Until has passed; leave it zero for a ban without an end")
	}
	if !ban.Until.IsZero() {
		ban.Until = time.Unix(0, ban.Until.UnixNano())
	}
	ban.Reason = strings.ReplaceAll(strings.ToValidUTF8(ban.Reason, "?"), "\x00", "?")
	return ban, nil
}

// normalPrefix clears the bits after the prefix, and converts an IPv4-mapped IPv6 prefix to IPv4.
func normalPrefix(p netip.Prefix) netip.Prefix {
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p.Masked()
}

// active reports whether the ban has not ended.
func (ban *Ban) active(now time.Time) bool { return ban.Until.IsZero() || now.Before(ban.Until) }

// refusal returns the error for a banned client.
func (ban *Ban) refusal() *Error {
	text := "this client is banned"
	switch {
	case ban.Principal != "":
		text = "this user is banned"
	case ban.Address.IsValid():
		text = "this address is banned"
	}
	if !ban.Until.IsZero() {
		text += " until " + ban.Until.UTC().Format(time.RFC3339)
	}
	if ban.Reason != "" {
		text += ": " + ban.Reason
	}
	return &Error{ReasonCode: packets.Banned, Reason: text}
}

// remoteIP returns the remote IP address of a connection, or an invalid Addr if there is none.
func remoteIP(a net.Addr) netip.Addr {
	if a == nil {
		return netip.Addr{}
	}
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap().WithZone("")
	}
	if p, err := netip.ParseAddrPort(a.String()); err == nil {
		return p.Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

// checkBans refuses the CONNECT of a banned client, by what is known before the authentication.
func (c *conn) checkBans(p *packets.Connect) error {
	if ban := c.b.bans.find(p.ClientID, p.UserName.Value, remoteIP(c.remote),
		time.Now()); ban != nil {
		return ban.refusal()
	}
	return nil
}

// identity is the authenticated client of a connection.
type identity struct {
	clientID  string
	principal *Principal
}

// banned returns the ban that applies to an authenticated client, or nil.
func (c *conn) banned() *Ban {
	return c.b.bans.find(c.clientID, c.principal.Name, remoteIP(c.remote), time.Now())
}

// kickBanned ends the connection if the client was banned while it was connecting.
func (c *conn) kickBanned() {
	if ban := c.banned(); ban != nil {
		c.kick(kickFor(ban))
	}
}

func kickFor(ban *Ban) kicked {
	return kicked{code: packets.Banned, reason: ban.refusal().Reason}
}

// disconnectBanned ends the connections that a ban applies to. Connections that are being set up
// check the bans themselves.
func (b *Broker) disconnectBanned(ban *Ban) {
	if ban.ClientID != "" {
		s := b.sessions.get(ban.ClientID)
		if s == nil {
			return
		}
		s.mu.Lock()
		c := s.conn
		s.mu.Unlock()
		if c != nil {
			c.kick(kickFor(ban))
		}
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for c := range b.conns {
		if ban.Address.IsValid() && ban.Address.Contains(remoteIP(c.remote)) {
			c.kick(kickFor(ban))
			continue
		}
		if who := c.who.Load(); who != nil && ban.Principal != "" &&
			who.principal.Name == ban.Principal {
			c.kick(kickFor(ban))
		}
	}
}

// disconnectAllBanned ends the connections of all banned clients, after the bans were replaced.
func (b *Broker) disconnectAllBanned() {
	now := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	for c := range b.conns {
		who := c.who.Load()
		if who == nil {
			continue
		}
		if ban := b.bans.find(who.clientID, who.principal.Name, remoteIP(c.remote),
			now); ban != nil {
			c.kick(kickFor(ban))
		}
	}
}
