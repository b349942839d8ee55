package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// Package limits decides whether a packet is within the limits. This file acts on its decisions.

// NeverExpires is the Session Expiry Interval that means never.
const NeverExpires = 0xFFFFFFFF

func (b *Broker) initLimits() {
	cfg := &b.cfg
	b.limits.Init(limits.Config{
		Capabilities: cfg.Capabilities, MaxCommand: cfg.MaxCommand, PageLen: cfg.PageLen,
		Room: b.backlog, Memory: b.memory, Accounts: &b.totals.Accounts, Retained: &b.retainedStore,
		Tenants: b.tenants, Counters: &b.counters, Log: b.log,
	}, cfg.Limits, cfg.Totals)
}

// Limits returns the limits in force.
func (b *Broker) Limits() limits.Limits { return b.limits.Load().Limits }

// SetLimits replaces the limits; see limits.Set.Replace.
func (b *Broker) SetLimits(l limits.Limits) {
	b.limits.Replace(l)
	b.reviewProtected()
	b.reviewOwnQueues()
}

// SetTotalLimits replaces the limits of all sessions together.
func (b *Broker) SetTotalLimits(l limits.Total) { b.limits.ReplaceTotal(l) }

// LimitSet returns what decides whether a packet is within the limits.
func (b *Broker) LimitSet() *limits.Set { return &b.limits }

// SetConnectionLimits replaces the limits for new connections.
func (b *Broker) SetConnectionLimits(l admission.ConnectionLimits) { b.connLimits.Set(&l) }

// SetRateLimits replaces the limits for publishing.
func (b *Broker) SetRateLimits(l admission.RateLimits) {
	b.rateLimits.Store(admission.NewRateLimiters(&l))
}

// applyLimits sets the limits of the client. l may be nil.
func (c *Conn) applyLimits(l *limits.Client) {
	c.limits = c.b.limits.ForClient(l)
	if c.extras != nil {
		c.extras.ownRate = nil
	}
	if l != nil && !l.Rate.IsZero() {
		c.ensureExtras().ownRate = new(l.Rate)
	}
	c.takeRates(c.b.rateLimits.Load())
}

// withinLimits applies the limits of the broker to a PUBLISH.
func (c *Conn) withinLimits(batch *Batch, p *packets.Publish) *refusal {
	e, why := c.b.limits.CheckPublish(p, c.clientID, func() context.Context {
		batch.Flush()
		return c.context()
	})
	switch {
	case e == nil:
		return nil
	case why == metrics.DropMemory:
		return refusalUntil(health.Cause{Limit: health.Memory}, e, why)
	}
	return &refusal{code: e.ReasonCode, reason: e.Reason, drop: why}
}

// checkMemoryForPacket ends the connection if there is no memory for the rest of a packet that has
// not arrived completely. The connection must then end, because the packet cannot be refused.
func (c *Conn) checkMemoryForPacket() *connEnd {
	n := c.rd.Growth()
	if n == 0 || c.b.memory.Fits(n) || c.b.limits.AwaitMemory(c.context(), n) ||
		c.closing.Load() != nil {
		return nil
	}
	return &connEnd{
		code: packets.QuotaExceeded, err: limits.ErrNoMemoryForMore, notify: true,
		reason: limits.ErrNoMemoryForMore.Reason,
	}
}

// mayPublish applies the same limits to a message that the program publishes.
func (b *Broker) mayPublish(m *Message, publisher string, beforeWait func() context.Context) error {
	p := publishOf(m)
	e, why := b.limits.CheckPublish(&p, publisher, beforeWait)
	if e == nil {
		return nil
	}
	b.drops.Refuse(metrics.DroppedEvent{
		ClientID: publisher, TopicName: m.TopicName, QoS: m.QoS, Reason: why,
	})
	return e
}
