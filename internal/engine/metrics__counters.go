package engine

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/outbox"
)

// Snapshot is the internal form of shoal.Metrics, which has the documentation.
type Snapshot struct {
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

type counters struct {
	accepted, received, delivered, forwarded, fromNodes, heldBack, eventsLost, expired,
	clients atomic.Uint64
	open, online, maxOpen atomic.Int64
	in, out               traffic

	noMemory, tooLong, tooManyProperties atomic.Uint64

	mu      sync.Mutex
	dropped map[DropReason]uint64
}

// traffic count the packets of one direction.
type traffic struct {
	packets, bytes, publishes, publishBytes atomic.Uint64
}

func (c *traffic) add(t *outbox.Traffic) {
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
func (m *counters) closed() { m.open.Add(-1) }

// opened counts a connection that was accepted.
func (m *counters) opened() {

	m.accepted.Add(1)
	now := m.open.Add(1)
	for {
		most := m.maxOpen.Load()
		if now <= most || m.maxOpen.CompareAndSwap(most, now) {
			return
		}
	}
}

// countDropped counts a dropped message.
func (m *counters) countDropped(reason DropReason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped == nil {
		m.dropped = make(map[DropReason]uint64)
	}
	m.dropped[reason]++
}

// snapshot returns the values of the counters. The caller adds the present sizes of its state.
func (m *counters) snapshot() Snapshot {
	dropped := make(map[DropReason]uint64)
	m.mu.Lock()
	maps.Copy(dropped, m.dropped)
	m.mu.Unlock()
	return Snapshot{
		ConnectionsAccepted:  m.accepted.Load(),
		ConnectionsOpen:      int(m.open.Load()),
		ClientsAccepted:      m.clients.Load(),
		ConnectionsMaximum:   int(m.maxOpen.Load()),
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
func (m *Snapshot) totalDropped() (total uint64) {
	for _, n := range m.Dropped {
		total += n
	}
	return total
}
