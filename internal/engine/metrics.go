package engine

import (
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/outbox"
	"github.com/shoalmq/shoal/internal/quota"
)

// Metrics is the internal form of shoal.Metrics, which has the documentation.
type Metrics struct {
	ConnectionsAccepted  uint64
	ConnectionsOpen      int
	ConnectionsMaximum   int
	ClientsAccepted      uint64
	Sessions             int
	SessionsOffline      int
	SessionsExpired      uint64
	SessionSubscriptions int
	Subscriptions        int
	QueuedBytes          int64
	RetainedMessages     int
	RetainedBytes        int64
	PacketsReceived      uint64
	PacketsSent          uint64
	BytesReceived        uint64
	BytesSent            uint64
	MessagesReceived     uint64
	PublishesSent        uint64
	PublishBytesReceived uint64
	PublishBytesSent     uint64
	MessagesDelivered    uint64
	MessagesForwarded    uint64
	MessagesFromNodes    uint64
	MessagesHeldBack     uint64
	HeldBack             int
	ExchangesOpen        int
	Dropped              map[DropReason]uint64
	DropEventsLost       uint64
	MemoryUsed           uint64
	MemoryLimit          uint64
	Refused              map[string]uint64
}

type metrics struct {
	accepted, received, delivered, forwarded, fromNodes, heldBack, eventsLost, expired,
	clients atomic.Uint64
	open, online, most atomic.Int64
	in, out            trafficCounters

	noMemory, tooLong, tooManyProperties atomic.Uint64

	mu      sync.Mutex
	dropped map[DropReason]uint64
}

// trafficCounters count the packets of one direction.
type trafficCounters struct {
	packets, bytes, publishes, publishBytes atomic.Uint64
}

func (c *trafficCounters) add(t *outbox.Traffic) {
	if t.Packets == 0 {
		return
	}
	c.packets.Add(uint64(t.Packets))
	c.bytes.Add(uint64(t.Bytes))
	if t.PublishPackets > 0 {
		c.publishes.Add(uint64(t.PublishPackets))
		c.publishBytes.Add(uint64(t.PublishBytes))
	}
}

// closed counts the end of a connection.
func (m *metrics) closed(c *conn) {
	if c.own == nil {
		m.open.Add(-1)
	}
}

// opened counts a connection that was accepted.
func (m *metrics) opened(c *conn) {
	if c.own != nil {
		return
	}
	m.accepted.Add(1)
	now := m.open.Add(1)
	for {
		most := m.most.Load()
		if now <= most || m.most.CompareAndSwap(most, now) {
			return
		}
	}
}

// Metrics returns the current metrics of this node. It may be called at any time.
func (b *Broker) Metrics() Metrics {
	m := Metrics{
		ConnectionsAccepted:  b.metrics.accepted.Load(),
		ConnectionsOpen:      int(b.metrics.open.Load()),
		Sessions:             b.sessions.len(),
		Subscriptions:        b.index.Len(),
		RetainedMessages:     b.retained.len(),
		ClientsAccepted:      b.metrics.clients.Load(),
		ConnectionsMaximum:   int(b.metrics.most.Load()),
		SessionsOffline:      max(0, b.sessions.len()-int(b.metrics.online.Load())),
		SessionsExpired:      b.metrics.expired.Load(),
		PacketsReceived:      b.metrics.in.packets.Load(),
		PacketsSent:          b.metrics.out.packets.Load(),
		BytesReceived:        b.metrics.in.bytes.Load(),
		BytesSent:            b.metrics.out.bytes.Load(),
		PublishBytesReceived: b.metrics.in.publishBytes.Load(),
		PublishBytesSent:     b.metrics.out.publishBytes.Load(),
		PublishesSent:        b.metrics.out.publishes.Load(),
		MessagesReceived:     b.metrics.received.Load(),
		MessagesDelivered:    b.metrics.delivered.Load(),
		MessagesForwarded:    b.metrics.forwarded.Load(),
		MessagesFromNodes:    b.metrics.fromNodes.Load(),
		MessagesHeldBack:     b.metrics.heldBack.Load(),
		HeldBack:             b.heldBack.Held(),
		DropEventsLost:       b.metrics.eventsLost.Load(),
		Dropped:              make(map[DropReason]uint64),
		QueuedBytes:          b.totals.Whole.Used(quota.QueuedBytes),
		RetainedBytes:        b.totals.Whole.Used(quota.RetainedBytes),
		SessionSubscriptions: int(b.totals.Whole.Used(quota.Subscriptions)),
		Refused:              b.refusedByLimits(),
	}
	if b.cluster != nil {
		m.ExchangesOpen = b.cluster.state.Delivered.Len()
	}
	m.MemoryUsed, m.MemoryLimit = b.memory.Now()
	b.metrics.mu.Lock()
	defer b.metrics.mu.Unlock()
	for r, n := range b.metrics.dropped {
		m.Dropped[r] = n
	}
	return m
}

// countSubscriptions returns the number of subscriptions on this node, and how many of them are
// shared.
func (b *Broker) countSubscriptions() (all, shared int) {
	b.groups.mu.Lock()
	groups := make([]*group, 0, len(b.groups.byName))
	for _, g := range b.groups.byName {
		groups = append(groups, g)
	}
	b.groups.mu.Unlock()
	for _, g := range groups {
		shared += g.count().All
	}
	return max(0, b.index.Len()-len(groups)) + shared, shared
}

// Drop counts a dropped message and reports it to the observers. It never blocks, and the caller
// may hold a session's lock.
func (b *Broker) Drop(e DroppedEvent) {
	b.metrics.mu.Lock()
	if b.metrics.dropped == nil {
		b.metrics.dropped = make(map[DropReason]uint64)
	}
	b.metrics.dropped[e.Reason]++
	b.metrics.mu.Unlock()
	if log := b.journal.storeLog(); log != nil && e.Reason == DropStoreAway {
		log.health.refused.Add(1)
	}
	if b.dropEvents == nil {
		return
	}
	select {
	case b.dropEvents <- e:
	default:
		b.metrics.eventsLost.Add(1)
	}
}

// reportDrops calls the observers of dropped messages, on its own goroutine, until the broker has
// stopped.
func (b *Broker) reportDrops() {
	for {
		select {
		case e := <-b.dropEvents:
			for _, observe := range b.hooks.Dropped {
				b.Guard(func() { observe(e) })
			}
		case <-b.life.Done():
			return
		}
	}
}
