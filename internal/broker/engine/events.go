package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/broker/monitor"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// initEvents is called by New.
func (b *Broker) initEvents() {
	if len(b.hooks.RetainedChanged)+len(b.hooks.NodeChanged) > 0 {
		b.events = monitor.NewEventQueue(&b.counters.EventsLost)
	}
	if len(b.hooks.RetainedChanged) > 0 {
		b.retainedStore.OnChange(b.retainedChanged)
	}
}

// retainedChanged is called on every node for a change of a retained message. cause is the message
// that was published, or nil if old has expired. Only one node reports it: the one that has
// accepted cause, or for an expiry the first member.
func (b *Broker) retainedChanged(old, cause *core.Message) {
	if cause != nil && cause.ID.Origin != b.origin {
		return
	}
	m, removed := cause, cause == nil || len(cause.Payload) == 0
	if removed {
		m = old
	}
	b.events.Add(func() {
		if cl := b.cluster; cause == nil && cl != nil {
			if !cl.Serving() || slices.Index(cl.State().Members(), cl.Name()) != 0 {
				return
			}
		}
		for _, observe := range b.hooks.RetainedChanged {
			b.guard.Call(func() { observe(MessageOf(m, b.Nano()), removed, cause == nil) })
		}
	})
}

// MemberChanged is called on Apply's goroutine after a node has joined, restarted or left.
func (cl *Cluster) MemberChanged(name string) {
	b := cl.b
	cl.seen.Changed(name, seenCluster{cl}, func(name string, up bool) {
		for _, observe := range b.hooks.NodeChanged {
			b.events.Add(func() { b.guard.Call(func() { observe(name, up) }) })
		}
	})
}

// seenCluster is a Cluster as an monitor.MemberSource.
type seenCluster struct{ *Cluster }

func (cl seenCluster) Members() []string { return cl.State().Members() }

func (cl seenCluster) Nano() int64 { return cl.b.Nano() }

// DownSince returns when this node saw a node leave the cluster, or the zero time.
func (cl *Cluster) DownSince(name string) time.Time { return cl.seen.DownSince(name) }

// entryEnded traces an acknowledgement, and keeps it for observeAcknowledged. The caller holds
// s.mu. Only the goroutine of the session's connection ends an entry with core.Acknowledged.
func (s *Session) entryEnded(e *core.Entry, why core.Why) {
	if why != core.Acknowledged {
		return
	}
	if s.b.tracer.On() {
		s.traceAcknowledged(e)
	}
	if c := s.conn; len(s.b.hooks.Acknowledged) > 0 && c != nil && c.local == nil {
		c.ensureExtras().acknowledged = new(*e)
	}
}

// observeAcknowledged calls the observers if the last packet has completed a delivery. The caller
// holds no lock.
func (c *Conn) observeAcknowledged(batch *Batch) {
	e := c.readExtras().acknowledged
	if e == nil {
		return
	}
	c.extras.acknowledged = nil
	c.mayBlock()
	m := MessageOf(e.Msg, batch.nano)
	m.QoS, m.Retain = e.QoS, e.Retain
	m.Properties.SubscriptionIdentifiers = core.Identifiers(e.SubIDs)
	for _, observe := range c.b.hooks.Acknowledged {
		observe(c.info(), m, e.PacketID, e.Share)
	}
}
