package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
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

// SetLimits replaces the limits, and applies them to all queues; see limits.Set.Replace and Renew.
// A hibernating session has no copy of them, so it need not be woken.
func (b *Broker) SetLimits(l limits.Limits) {
	b.limits.Replace(l)
	for _, s := range b.sessions.liveClients() {
		s.Visit(s.reviewLimits)
	}
	b.reviewSystemQueues()
}

// reviewLimits applies the limits in force to the queue of a client. The caller holds s.mu.
func (s *Session) reviewLimits() {
	switch {
	case s.phase == PhaseAsleep:
	case s.isProtected():
		s.reviewProtection()
	default:
		s.renewLimits()
		s.queue.SetLimits(&s.limits.Core)
	}
}

// renewLimits brings s.limits up to date with the limits in force and those of the session's user.
// The caller holds s.mu, and then passes the limits on to the queue.
func (s *Session) renewLimits() {
	general, own := s.b.limits.Load(), s.creator.get().Queue
	queue := general.Queue()
	if s.system != nil && general.ClientQueuesOnly {
		queue = limits.DefaultQueue()
	}
	if s.bridge() != nil && own.Bytes > 0 { // see shoal.BridgeSubscription.QueuedBytes
		own.Bytes = max(own.Bytes, uint64(general.QueuedBytes))
	}
	s.limits = s.b.limits.Renew(s.limits, queue.With(own))
	if s.conn != nil && s.conn.local == nil && s.expiry == 0 {
		s.limits = s.limits.ForCleanSession()
	}
}

// SetTotalLimits replaces the limits of all sessions together.
func (b *Broker) SetTotalLimits(l limits.Total) { b.limits.ReplaceTotal(l) }

// LimitSet returns what decides whether a packet is within the limits.
func (b *Broker) LimitSet() *limits.Set { return &b.limits }

// SetConnectionLimits replaces the limits for new connections.
func (b *Broker) SetConnectionLimits(l limits.ConnectionLimits) { b.connLimits.Set(&l) }

// SetRateLimits replaces the limits for publishing.
func (b *Broker) SetRateLimits(l limits.RateLimits) {
	b.rateLimits.Store(limits.NewRateLimiters(&l))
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
		return refusalUntil(limits.Cause{Limit: limits.CauseMemory}, e, why)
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

// mayPublish applies the same limits to a message that the application
// publishes.
func (b *Broker) mayPublish(m *Message, publisher string, beforeWait func() context.Context,
) *localRefusal {
	p := publishOf(m)
	e, why := b.limits.CheckPublish(&p, publisher, beforeWait)
	if e == nil {
		return nil
	}
	r := &localRefusal{err: e, drop: why}
	if why == metrics.DropMemory {
		r.waitsFor.Limit = limits.CauseMemory
	}
	return r
}

// The publisher's node refuses a large message that would enter the replicated log; package limits
// says why.

// checkLogLimit returns an error if the routed message would enter the replicated log, and is too
// large for that. size is that of its packet in bytes.
func (b *Broker) checkLogLimit(r *Routed, size int) *errs.Error {
	if b.limits.FitsIntoLog(size) || !b.entersLog(r) {
		return nil
	}
	return b.limits.TooLargeForLog(size)
}

// entersLog reports whether the routed message is retained, or may be queued for a session in the
// replicated log. It looks at all sessions, which costs less than replicating a large message.
func (b *Broker) entersLog(r *Routed) bool {
	switch {
	case r.packet.Retain:
		return true
	case b.cluster.sharedWriter != nil, r.QoS() == 0 && !b.cfg.Compatibility.QueueQoS0:
		return false
	}
	return b.cluster.State().HasStoredSubscriber(r.packet.TopicName)
}

// refuseForLog answers a PUBLISH for which checkLogLimit has returned err. MQTT 3 cannot refuse a
// message, so the connection ends as after any packet that is too large.
func (c *Conn) refuseForLog(batch *Batch, p *packets.Publish, err *errs.Error) *connEnd {
	if p.QoS > 0 && c.version < packets.V5 {
		c.b.drops.Refuse(c.dropOf(p, metrics.DropOverLimit))
		return c.protocolEnd(err)
	}
	// A PUBACK cannot have the reason code Packet too large (section 3.4.2.1).
	return c.refusePublish(batch, p,
		&refusal{code: packets.QuotaExceeded, reason: err.Reason, drop: metrics.DropOverLimit})
}
