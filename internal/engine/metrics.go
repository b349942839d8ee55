package engine

import (
	"maps"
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
func (m *metrics) closed() { m.open.Add(-1) }

// opened counts a connection that was accepted.
func (m *metrics) opened() {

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
	m := b.metrics.snapshot()
	m.Sessions = b.sessions.len()
	m.Subscriptions = b.index.Len()
	m.RetainedMessages = b.retained.len()
	m.SessionsOffline = max(0, b.sessions.len()-int(b.metrics.online.Load()))
	m.HeldBack = b.heldBack.Held()
	m.QueuedBytes = b.totals.Whole.Used(quota.QueuedBytes)
	m.RetainedBytes = b.totals.Whole.Used(quota.RetainedBytes)
	m.SessionSubscriptions = int(b.totals.Whole.Used(quota.Subscriptions))
	m.Refused = b.refusedByLimits()
	if b.cluster != nil {
		m.ExchangesOpen = b.cluster.state.Delivered.Len()
	}
	m.MemoryUsed, m.MemoryLimit = b.memory.Now()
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
	b.metrics.countDropped(e.Reason)
	if log := b.journal.storeLog(); log != nil && e.Reason == DropStoreAway {
		log.countRefused()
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

// countDropped counts a dropped message.
func (m *metrics) countDropped(reason DropReason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped == nil {
		m.dropped = make(map[DropReason]uint64)
	}
	m.dropped[reason]++
}

// snapshot returns the values of the counters. The caller adds the present sizes of its state.
func (m *metrics) snapshot() Metrics {
	dropped := make(map[DropReason]uint64)
	m.mu.Lock()
	maps.Copy(dropped, m.dropped)
	m.mu.Unlock()
	return Metrics{
		ConnectionsAccepted:  m.accepted.Load(),
		ConnectionsOpen:      int(m.open.Load()),
		ClientsAccepted:      m.clients.Load(),
		ConnectionsMaximum:   int(m.most.Load()),
		SessionsExpired:      m.expired.Load(),
		PacketsReceived:      m.in.packets.Load(),
		PacketsSent:          m.out.packets.Load(),
		BytesReceived:        m.in.bytes.Load(),
		BytesSent:            m.out.bytes.Load(),
		PublishBytesReceived: m.in.publishBytes.Load(),
		PublishBytesSent:     m.out.publishBytes.Load(),
		PublishesSent:        m.out.publishes.Load(),
		MessagesReceived:     m.received.Load(),
		MessagesDelivered:    m.delivered.Load(),
		MessagesForwarded:    m.forwarded.Load(),
		MessagesFromNodes:    m.fromNodes.Load(),
		MessagesHeldBack:     m.heldBack.Load(),
		DropEventsLost:       m.eventsLost.Load(),
		Dropped:              dropped,
	}
}

// totalDropped returns the number of messages that were dropped for any reason.
func (m *Metrics) totalDropped() (total uint64) {
	for _, n := range m.Dropped {
		total += n
	}
	return total
}
