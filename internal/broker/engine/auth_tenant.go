package engine

import (
	"context"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// The client of a tenant gets naming.TenantPrefix in front of its ClientID and of its mount point.
// That is all that keeps tenants apart: sessions, topics, groups and wills differ by these names.
// limits.Tenants has the limits, and this file has what the engine and its Limiter ask each other.

// Tenants returns the Limiter of the broker.
func (b *Broker) Tenants() *limits.Tenants { return b.tenants }

// SawTenant reports whether a client with a tenant has connected to this node.
func (b *Broker) SawTenant() bool { return b.sawTenant.Load() }

// qualifyClientID returns the broker's ClientID for the one that the client has.
func (c *Conn) qualifyClientID(own string) (string, error) {
	if strings.HasPrefix(own, ReservedPrefix) {
		return "", errReservedClientID
	}
	tenant := c.principal.Tenant
	if tenant == "" {
		return own, nil
	}
	if err := naming.CheckTenant(tenant); err != nil {
		return "", &errs.Error{
			ReasonCode: packets.NotAuthorized,
			Err:        fmt.Errorf("the Authenticator returned an invalid Tenant: %w", err),
		}
	}
	if !c.b.sawTenant.Load() {
		c.b.sawTenant.Store(true)
	}
	id := naming.TenantPrefix(tenant) + own
	return id, checkClientID(id)
}

// tenant returns the tenant against whose limits the session counts, or "".
func (s *Session) tenant() string {
	tenant, _ := naming.SplitTenant(s.clientID)
	return tenant
}

// admitForTenant asks whether the tenant of the client, if it has one, has space for it.
func (c *Conn) admitForTenant(ctx context.Context) (err error) {
	if tenant := c.principal.Tenant; tenant != "" {
		c.ensureExtras().admission, err = c.b.tenants.Admit(ctx, tenant, c.clientID,
			(*tenantConn)(c))
	}
	return err
}

// keepTenantRates pauses the connection if its tenant publishes too fast. If the connection is
// told to end meanwhile, the message is refused: clients could otherwise pass the rates by
// takeovers, each of which lets the old connection handle what has arrived.
func (c *Conn) keepTenantRates(batch *Batch, size int) *refusal {
	wait := c.extras.admission.Pace(size, batch.now)
	if wait == 0 {
		return nil
	}
	c.pauseBatch(batch, wait)
	if c.closing.Load() == nil {
		return nil
	}
	c.extras.admission.Unpace(size, batch.now)
	return &refusal{code: packets.ServerBusy, drop: metrics.DropRateLimited, closing: true}
}

// tenantConn implements limits.TenantConn.
type tenantConn Conn

func (c *tenantConn) Traffic() limits.TenantTraffic {
	return limits.TenantTraffic(c.traffic.Counts())
}

func (c *tenantConn) Close(why *errs.Error) {
	(*Conn)(c).kick(closeReason{code: why.ReasonCode, reason: why.Reason})
}

// tenantSource implements limits.TenantEngine.
type tenantSource Broker

func (b *tenantSource) HasSession(clientID string) bool {
	return (*Broker)(b).hasSession(clientID)
}

func (b *tenantSource) StreamSessions(tenant string) []string {
	prefix := naming.StreamPrefix
	if tenant != "" {
		prefix = naming.TenantStreamsPrefix(tenant)
	}
	return (*Broker)(b).systemSessionsBelow(prefix, naming.KindStream, "")
}

// hasSession reports whether a client has a session on any node.
func (b *Broker) hasSession(clientID string) bool {
	return b.sessions.Has(clientID) ||
		b.cluster != nil && b.cluster.State().HasSession(clientID)
}
