package engine

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	core "github.com/shoalmq/shoal/internal/state/session"
)

// Retained messages and the members of the cluster change while a lock is held, or while the
// replicated log is being applied. So their observers are called later, on one goroutine and in
// order.

// maxEvents is how many events may wait for these observers.
const maxEvents = 1 << 16

// initEvents is called by New.
func (b *Broker) initEvents() {
	if len(b.hooks.RetainedChanged)+len(b.hooks.NodeChanged) > 0 {
		b.events = make(chan func(), maxEvents)
	}
	if len(b.hooks.RetainedChanged) > 0 {
		b.retainedStore.OnChange(b.retainedChanged)
	}
}

// reportLater never blocks. The caller may hold any lock.
func (b *Broker) reportLater(event func()) {
	select {
	case b.events <- event:
	default:
		b.counters.EventsLost.Add(1)
	}
}

// reportEvents calls the observers until the broker has stopped, and no event is left.
func (b *Broker) reportEvents() {
	for b.events != nil {
		select {
		case event := <-b.events:
			event()
		case <-b.life.Done():
			for range len(b.events) {
				(<-b.events)()
			}
			return
		}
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
	b.reportLater(func() {
		if cl := b.cluster; cause == nil && cl != nil {
			if !cl.Serving() || slices.Index(cl.State().Members(), cl.Name()) != 0 {
				return
			}
		}
		for _, observe := range b.hooks.RetainedChanged {
			b.Guard(func() { observe(MessageOf(m, b.Nano()), removed, cause == nil) })
		}
	})
}

// memberEvents is what this node has seen of the members of its cluster.
type memberEvents struct {
	// joinedAt is when this node last joined, in Unix nanoseconds of Broker.Nano.
	joinedAt atomic.Int64

	mu     sync.Mutex
	up     map[string]bool      // the nodes whose last event says that they are members
	downAt map[string]time.Time // of the last maxDown nodes that are not
}

const maxDown = 256

// MemberChanged is called on Apply's goroutine after a node has joined, restarted or left. What
// this node applies while it is not a member is history, or is seen too late. So when it joins, it
// reports only how the members differ from those that it knew.
func (cl *Cluster) MemberChanged(name string) {
	e := &cl.events
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.up == nil {
		e.up = make(map[string]bool)
		e.downAt = make(map[string]time.Time)
	}
	if !cl.IsUp() {
		cl.setMember(cl.Name(), false)
		return
	}
	if name == cl.Name() {
		e.joinedAt.Store(cl.b.Nano())
	}
	members := cl.State().Members()
	for _, known := range slices.Sorted(maps.Keys(e.up)) {
		if known == name || !slices.Contains(members, known) {
			cl.setMember(known, false)
		}
	}
	for _, member := range members {
		cl.setMember(member, true)
	}
}

// setMember reports a change, if it is one. The caller holds events.mu.
func (cl *Cluster) setMember(name string, up bool) {
	e, b := &cl.events, cl.b
	switch {
	case e.up[name] == up:
		return
	case up:
		e.up[name] = true
		delete(e.downAt, name)
	default:
		delete(e.up, name)
		if len(e.downAt) >= maxDown {
			delete(e.downAt, slices.MinFunc(slices.Collect(maps.Keys(e.downAt)),
				func(x, y string) int { return e.downAt[x].Compare(e.downAt[y]) }))
		}
		e.downAt[name] = time.Now().Round(0)
	}
	for _, observe := range b.hooks.NodeChanged {
		b.reportLater(func() { b.Guard(func() { observe(name, up) }) })
	}
}

// DownSince returns when this node saw a node leave the cluster, or the zero time.
func (cl *Cluster) DownSince(name string) time.Time {
	cl.events.mu.Lock()
	defer cl.events.mu.Unlock()
	return cl.events.downAt[name]
}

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

// observePublished calls the WillObservers.
func (w *Will) observePublished(m *Message) {
	for _, observe := range w.b.hooks.WillPublished {
		w.mu.Lock()
		client := w.client
		w.mu.Unlock()
		w.b.Guard(func() { observe(client, *m) })
	}
}
