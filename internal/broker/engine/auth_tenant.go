package engine

import (
	"context"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/packets"
)

// The client of a tenant gets tenancy.Prefix in front of its ClientID and of its mount point. That
// is all that keeps tenants apart: sessions, topics, groups and wills differ by these names.
// Package tenancy has the limits, and this file has what the engine and its Limiter ask each other.

// Tenants returns the Limiter of the broker.
func (b *Broker) Tenants() *tenancy.Limiter { return b.tenants }

// SawTenant reports whether a client with a tenant has connected to this node.
func (b *Broker) SawTenant() bool { return b.sawTenant.Load() }

// qualifyClientID returns the broker's ClientID for the one that the client has.
func (c *Conn) qualifyClientID(ctx context.Context, own string) (string, error) {
	if strings.HasPrefix(own, ReservedPrefix) {
		return "", errReservedClientID
	}
	tenant := c.principal.Tenant
	if tenant == "" {
		return own, nil
	}
	if err := tenancy.Check(tenant); err != nil {
		return "", &errs.Error{
			ReasonCode: packets.NotAuthorized,
			Err:        fmt.Errorf("the Authenticator returned an invalid Tenant: %w", err),
		}
	}
	if !c.b.sawTenant.Load() {
		if err := c.b.tenants.AwaitLevel(ctx); err != nil {
			return "", err
		}
		c.b.sawTenant.Store(true)
	}
	id := tenancy.Prefix(tenant) + own
	return id, checkClientID(id)
}

// admitForTenant asks whether the tenant of the client, if it has one, has room for it.
func (c *Conn) admitForTenant(ctx context.Context) (err error) {
	if tenant := c.readExtras().tenant; tenant != "" {
		c.extras.admission, err = c.b.tenants.Admit(ctx, tenant, c.clientID, (*tenantConn)(c))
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

// isForeign reports whether a TopicName or a TopicFilter is of a tenant that is not the client's.
// Only the program may use the topics of all.
func isForeign(topic, clientID string) bool {
	return tenancy.IsForeign(topic, clientID) && !isReserved(clientID)
}

// behalfPrefix and the name of a tenant are the publisher of a retained message that the program
// publishes for that tenant, if the topic does not name it.
const behalfPrefix = ReservedPrefix + "for-tenant/"

// publisherFor returns the publisher of a retained message of the program. If it is published for a
// tenant that has no room for it, it loses its RETAIN flag as a will does.
func (b *Broker) publisherFor(ctx context.Context, m *Message) (publisher string) {
	tenant := tenancy.BehalfOf(ctx)
	if tenant == "" {
		return ""
	}
	if !strings.HasPrefix(m.TopicName, tenancy.Root) {
		publisher = behalfPrefix + tenant
	}
	m.Retain = b.mayRetain(new(publishOf(m)), publisher)
	return publisher
}

// TenantOfPublisher returns the tenant of WithTenantLimits for a publisher that has a session on
// any node, and otherwise "".
func (b *Broker) TenantOfPublisher(publisher string) string {
	if b.cfg.TenantOf == nil || publisher == "" {
		return ""
	}
	if tenant, ok := strings.CutPrefix(publisher, behalfPrefix); ok {
		return tenant
	}
	if isReserved(publisher) {
		return ""
	}
	return b.creatorOf(publisher).Tenant
}

// tenantOfRetained returns the tenant for which a retained message counts, or "".
func (b *Broker) tenantOfRetained(topic, publisher string) string {
	if tenant, _ := tenancy.Split(topic); tenant != "" {
		return tenant
	}
	return b.TenantOfPublisher(publisher)
}

// mayRetain reports whether the limits allow another retained message.
func (b *Broker) mayRetain(p *packets.Publish, publisher string) bool {
	if !p.Retain || len(p.Payload) == 0 {
		return true
	}
	if b.lacksMemoryToRetain(p, publisher) { // also for wills and delayed messages
		return false
	}
	var most quota.Limits
	tenant := b.tenantOfRetained(p.TopicName, publisher)
	if tenant != "" {
		policy := b.tenants.Policy(tenant)
		if policy.Deleted {
			return false
		}
		most[quota.RetainedMessages] = policy.RetainedMessages
		most[quota.RetainedBytes] = policy.RetainedBytes
	}
	if !most.Any() && !b.totals.retain.Load() {
		return true
	}
	return b.retainedStore.Admits(tenant, p.TopicName, int64(sizeOfPublish(p)), most)
}

// whyNotRetained returns the error for a message that mayRetain has refused.
func (b *Broker) whyNotRetained(topic string) *errs.Error {
	if tenant, _ := tenancy.Split(topic); b.tenants.Policy(tenant).Deleted {
		return &errs.Error{
			ReasonCode: packets.NotAuthorized, Reason: fmt.Sprintf("the tenant %q was deleted", tenant),
		}
	}
	return errRetainedFull
}

// expectRetained counts a message for its tenant while it is on its way through the replicated log.
func (b *Broker) expectRetained(p *packets.Publish, publisher string) {
	if tenant := b.tenantOfRetained(p.TopicName, publisher); tenant != "" && len(p.Payload) > 0 {
		size := int64(sizeOfPublish(p))
		b.retainedStore.Expect(tenant, strings.Clone(p.TopicName), size)
	}
}

// tenantConn implements tenancy.Conn.
type tenantConn Conn

func (c *tenantConn) Traffic() tenancy.Traffic {
	in, out := &c.traffic.in, &c.traffic.out
	return tenancy.Traffic{
		MessagesReceived: in.publishes.Load(), MessagesSent: out.publishes.Load(),
		BytesReceived: in.bytes.Load(), BytesSent: out.bytes.Load(),
	}
}

func (c *tenantConn) Close(why *errs.Error) {
	(*Conn)(c).kick(closeReason{code: why.ReasonCode, reason: why.Reason})
}

// tenantSource implements tenancy.Engine.
type tenantSource Broker

func (b *tenantSource) HasSession(clientID string) bool {
	return (*Broker)(b).hasSession(clientID)
}

func (b *tenantSource) StreamSessions() []string { return (*Broker)(b).StreamSessions() }

func (b *tenantSource) SessionsOf(tenant string, limit int) (ids []string) {
	for _, s := range b.sessions.allLive() {
		if len(ids) < limit && s.createdBy().Tenant == tenant {
			ids = append(ids, s.clientID)
		}
	}
	for id, head := range b.sessions.sleeping() {
		if len(ids) < limit && head.tenant == tenant {
			ids = append(ids, id)
		}
	}
	return ids
}

func (b *tenantSource) RetainedOf(tenant string, limit int) []string {
	return b.retainedStore.TopicsOf(tenant, limit)
}

// hasSession reports whether a client has a session on any node.
func (b *Broker) hasSession(clientID string) bool {
	return b.sessions.Has(clientID) ||
		b.cluster != nil && b.cluster.State().HasSession(clientID)
}
