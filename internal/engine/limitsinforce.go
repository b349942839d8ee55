package engine

import core "github.com/shoalmq/shoal/internal/session"

// limitsInForce are Limits with defaults, and the part of them that package session uses. They
// are never changed, only replaced.
type limitsInForce struct {
	Limits
	core core.Limits
}

func inForce(l Limits) *limitsInForce {
	return &limitsInForce{Limits: l, core: core.Limits{
		QueuedMessages: l.QueuedMessages,
		QueuedBytes:    l.QueuedBytes,
		DropOldest:     l.WhenFull == QueueDropOldest,
		Wait:           l.WhenFull == QueueWait,
		ReceiveMaximum: int(l.ReceiveMaximum),
		OutboxBytes:    l.OutboxBytes,
		InFlightBytes:  l.InFlightBytes,
	}}
}

// Limits returns the limits in force.
func (b *Broker) Limits() Limits { return b.limits.Load().Limits }

// SetLimits replaces the limits. It adds the defaults, and reduces the limits to what the cluster
// and the Capabilities allow.
func (b *Broker) SetLimits(l Limits) {
	l.SetDefaults()
	if b.cfg.MaxCommand != nil { // a message must fit into one entry of the replicated log
		l.MaximumPacketSize = min(l.MaximumPacketSize,
			uint32(max(b.cfg.MaxCommand()-besidesMessage, besidesMessage)))
	}
	b.caps.limit(&l)
	b.limits.Store(inForce(l))
}

// SetConnectionLimits replaces the limits for new connections.
func (b *Broker) SetConnectionLimits(l ConnectionLimits) { b.connLimits.set(&l) }

// SetRateLimits replaces the limits for publishing.
func (b *Broker) SetRateLimits(l RateLimits) { b.rateLimits.Store(newRateLimits(&l)) }

// SetTotalLimits replaces the limits of all sessions together, and those of each tenant.
func (b *Broker) SetTotalLimits(all, eachTenant TotalLimits) { b.totals.set(&all, &eachTenant) }
