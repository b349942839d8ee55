package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// countConnection counts a new connection. It returns false if the connection must be closed at
// once.
func (c *Conn) countConnection() bool {
	c.ticket = new(limits.ConnectionTicket)
	if limits.IsSurplus(c.nc) {
		c.b.connLimits.RefuseSurplus(c.ticket)
		return true
	}
	if c.b.connLimits.Admit(c.ticket, *c.listener, c.remote, time.Now()) {
		return true
	}
	c.warnUnanswered()
	return false
}

// warnUnanswered counts, for the log, a connection over a limit that ends without a CONNACK.
func (c *Conn) warnUnanswered() {
	err := c.ticket.Refused()
	c.b.refusalWarnings.Add(err.ReasonCode.String()+", closed without CONNACK", "", c.refusalDetail(err))
}

// uncountConnection undoes what countConnection, limitPrincipal, admitForUser and admitForTenant
// have counted.
func (c *Conn) uncountConnection() {
	c.readExtras().admission.Leave()
	if client := c.readExtras().counted; client != nil {
		c.b.userLimits.Leave(*client)
	}
	if c.ticket == nil {
		return
	}
	if c.ticket.Refused() != nil && !c.hasOutput() {
		c.warnUnanswered()
	}
	c.b.connLimits.Leave(c.ticket)
}

// limitPrincipal counts the connection for its Principal, and fails if the Principal has too
// many. The same name in two tenants is that of two users.
func (c *Conn) limitPrincipal(p *access.Principal) error {
	client := limits.UserClient{ClientID: c.clientID}
	if p.Name != "" {
		client.User = naming.TenantPrefix(p.Tenant) + p.Name
	}
	return c.b.connLimits.Identify(c.ticket, client, time.Now())
}

// admitForUser fails if the Principal has a limit of connections, and no space for this one.
func (c *Conn) admitForUser(ctx context.Context) error {
	p := c.principal
	if p.Limits == nil || p.Limits.Connections <= 0 || p.Name == "" {
		return nil
	}
	client := limits.UserClient{
		User: naming.TenantPrefix(p.Tenant) + p.StoredName(), ClientID: c.clientID,
	}
	if !c.b.userLimits.Enter(ctx, client, p.Limits.Connections) {
		return limits.UserIsFull(p.Name, p.Limits.Connections)
	}
	c.ensureExtras().counted = &client
	return nil
}

// takeRates sets the limiters of the connection: its own, from the Authenticator or from r, and
// that of its listener. r may be nil.
func (c *Conn) takeRates(r *limits.RateLimiters) {
	c.rates = r
	rate := r.Limiters(c.readExtras().ownRate, *c.listener)
	if rate != nil || c.extras != nil {
		c.ensureExtras().rate = rate
	}
}

// applyRateLimits applies the rate limits to a PUBLISH of size bytes. It waits or refuses, as the
// limits say.
func (c *Conn) applyRateLimits(batch *Batch, size int) *refusal {
	var wait time.Duration
	for _, l := range c.extras.rate {
		mayWait := l.Limit().Action == limits.RateWait ||
			(l.Limit().Action == limits.RateRefuse && c.version < packets.V5)
		w, ok := l.Allow(size, mayWait, batch.now)
		if ok {
			wait = max(wait, w)
			continue
		}
		return &refusal{
			code: packets.QuotaExceeded, reason: l.Limit().Text(), drop: metrics.DropRateLimited,
			disconnects: l.Limit().Action == limits.RateDisconnect,
		}
	}
	if wait > 0 {
		c.pauseBatch(batch, wait)
	}
	return nil
}

// pauseBatch is pause in the middle of a batch. The time does not count against the Keep Alive.
func (c *Conn) pauseBatch(batch *Batch, d time.Duration) {
	batch.Flush()
	c.pause(d)
	c.resumeBatch(batch)
}

// resumeBatch is called after the reader has waited in the middle of a batch.
func (c *Conn) resumeBatch(batch *Batch) {
	batch.updateClock()
	c.lastBytes = batch.now.Sub(c.started)
	c.lastRead = c.lastBytes
}

// pause blocks the reader for d, or until the connection is to be closed.
func (c *Conn) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for c.closing.Load() == nil {
		select {
		case <-timer.C:
			return
		case <-c.woken(): // also woken for acknowledgements
		case <-c.b.life.Done():
			return
		}
	}
}
