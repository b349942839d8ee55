package engine

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Bans returns the bans that are in effect, in a fixed order.
func (b *Broker) Bans() []admission.Ban { return b.banList.List(time.Now()) }

// ChangeBan adds a ban, or removes it if lift is set, on all nodes. found reports whether the
// clients were banned before.
func (b *Broker) ChangeBan(ctx context.Context, ban admission.Ban, lift bool,
) (found bool, err error) {
	now := time.Now()
	ban, err = ban.Normalise(now, lift)
	if err != nil {
		return false, err
	}
	if !lift && isReserved(ban.ClientID) {
		return false, fmt.Errorf("%w: %.200q is a session of the broker itself, and no client",
			errs.ErrInvalidArgument, ban.ClientID)
	}
	if err := b.AwaitServing(ctx); err != nil {
		return false, err
	}
	if b.cluster != nil {
		result, err := b.cluster.Replicator().Propose(ctx, admission.BanCommand(ban, lift, now))
		if err != nil {
			return false, err
		}
		if err, failed := result.(error); failed {
			return false, err
		}
		found, _ = result.(bool)
		if err := b.cluster.Replicator().Barrier(ctx); err != nil { // until all nodes know the ban
			return found, err
		}
		if b.cluster.sharedWriter != nil {
			return found, b.cluster.mirror.AwaitWritten(ctx, kv.SpaceBans, 0)
		}
		return found, nil
	}
	found, err = b.applyBan(ban, lift, now)
	if err != nil || b.journal == nil {
		return found, err
	}
	return found, b.journal.flush(ctx, b.durability)
}

// applyBan adds or removes a ban. In a cluster, all nodes call it in the same order and with the
// time of the proposer, so they get the same result.
func (b *Broker) applyBan(ban admission.Ban, lift bool, now time.Time) (found bool, err error) {
	change := func() (ops []kv.Op) {
		var swept []admission.Ban
		found, swept, err = b.banList.Change(ban, lift, now)
		if err != nil {
			return nil
		}
		for _, s := range swept {
			ops = append(ops, s.Op(true))
		}
		return append(ops, ban.Op(lift))
	}
	if b.cluster != nil {
		b.cluster.mirror.Apply(change)
	} else {
		ops := change()
		if err == nil && b.journal != nil {
			b.localWriter.Write(ops...)
		}
	}
	if err != nil {
		return false, err
	}
	if !lift {
		b.disconnectBanned(&ban)
	}
	return found, nil
}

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
	principal *Principal
}

// outdateRights stops the messages for the client until it has been checked again. A check that is
// running does not count.
func (c *Conn) outdateRights() {
	for who := c.who.Load(); who != nil; who = c.who.Load() {
		if c.who.CompareAndSwap(who, new(*who)) {
			return
		}
	}
}

// banned returns the ban that applies to an authenticated client, or nil.
func (c *Conn) banned() *admission.Ban {
	who := c.who.Load()
	if who == nil || c.local != nil {
		return nil
	}
	address := ipnet.Of(c.remote)
	return c.b.banList.Find(who.clientID, who.principal.Name, address, time.Now())
}

// kickBanned ends the connection of a banned client, which gets no message meanwhile.
func (c *Conn) kickBanned(ban *admission.Ban) {
	if c.local != nil { // a banned user may have the name of one of the broker's own sessions
		return
	}
	c.outdateRights()
	c.kick(closeReason{code: packets.Banned, reason: ban.Refusal().Reason})
}

// disconnectBanned ends the connections that a ban applies to. Connections that are being set up
// check the bans themselves.
func (b *Broker) disconnectBanned(ban *admission.Ban) {
	if ban.ClientID != "" {
		s := b.sessions.liveSession(ban.ClientID)
		if s == nil {
			return
		}
		s.mu.Lock()
		c := s.conn
		s.mu.Unlock()
		if c != nil {
			c.kickBanned(ban)
		}
		return
	}
	for c := range b.conns.locked {
		if ipnet.Contains(ban.Address, ipnet.Of(c.remote)) {
			c.kickBanned(ban)
			continue
		}
		if who := c.who.Load(); who != nil && ban.Principal != "" &&
			who.principal.Name == ban.Principal {
			c.kickBanned(ban)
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

// checkFlapping bans and refuses a client that connects too often.
func (c *Conn) checkFlapping() error {
	now := time.Now()
	ban := c.b.flaps.Check(c.clientID, now)
	if ban == nil {
		return nil
	}
	c.b.log.Warn("a client that connects too often is banned", "client_id", c.clientID,
		"until", ban.Until)
	c.b.banLater(*ban, now)
	return ban.Refusal()
}

// banLater adds a ban without waiting for the other nodes.
func (b *Broker) banLater(ban admission.Ban, now time.Time) {
	if b.cluster != nil {
		b.cluster.Replicator().ProposeAsync(admission.BanCommand(ban, false, now),
			func(_ any, err error) {
				if err != nil && !errors.Is(err, context.Canceled) {
					b.log.Warn("a ban could not be stored", "client_id", ban.ClientID, "error", err)
				}
			})
		return
	}
	if _, err := b.applyBan(ban, false, now); err != nil {
		b.log.Warn("a client could not be banned", "client_id", ban.ClientID, "error", err)
	}
}

// ApplyBanCommand applies a command that BanCommand made.
func (b *Broker) ApplyBanCommand(r *codec.Reader) any {
	lift := r.Bool()
	now := r.Uint()
	ban := admission.ReadBan(r)
	if r.Err() != nil {
		return r.Err()
	}
	found, err := b.applyBan(ban, lift, time.Unix(0, int64(now)))
	if err != nil {
		return err
	}
	return found
}
