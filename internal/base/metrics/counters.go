package metrics

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/outbox"
)

// NoRoom is the BacklogLimit while a store is full, because 0 means that there is no limit.
const NoRoom = 1

// Snapshot is the internal form of shoal.Metrics, which has the documentation.
type Snapshot struct {
	ConnectionsAccepted  uint64
	ConnectionsOpen      int
	ConnectionsMaximum   int
	ClientsAccepted      uint64
	ConnectionsFailed    map[string]uint64
	Sessions             int
	SessionsOffline      int
	SessionsExpired      uint64
	SessionSubscriptions int
	Subscriptions        int
	QueuedBytes          int64
	BacklogBytes         int64
	BacklogLimit         int64
	QueuedMessages       int
	LongestQueue         int
	FullestQueue         float64
	RetainedMessages     int
	RetainedBytes        int64
	TableRecords         int
	TableBytes           int64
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
	WaitingPublishers    int
	ExchangesOpen        int
	Dropped              map[DropReason]uint64
	DropEventsLost       uint64
	PublishesRefused     map[DropReason]uint64 `json:",omitempty"`
	MemoryUsed           uint64
	MemoryLimit          uint64
	Refused              map[string]uint64
	Latency              Latencies
}

// Counters are the counters of a broker. The zero value is ready for use.
type Counters struct {
	accepted, Received, Delivered, Forwarded, FromNodes, HeldBack, EventsLost, Expired,
	Clients atomic.Uint64
	open, Online, maxOpen atomic.Int64
	In, Out               Traffic

	AcknowledgeTime, DeliverTime, CommitTime, LoginTime Timer

	NoMemory, TooLong, TooManyProperties atomic.Uint64

	mu      sync.Mutex
	dropped map[DropReason]uint64
	refused map[DropReason]uint64
	failed  map[string]uint64
}

// Traffic counts the packets of one direction.
type Traffic struct {
	packets, bytes, publishes, publishBytes atomic.Uint64
}

// Add adds the packets that t has counted.
func (c *Traffic) Add(t *outbox.Traffic) {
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

// Packets returns the number of packets that were received from clients and sent to them.
func (m *Counters) Packets() uint64 { return m.In.packets.Load() + m.Out.packets.Load() }

// Closed counts the end of a connection.
func (m *Counters) Closed() { m.open.Add(-1) }

// Opened counts a connection that was accepted.
func (m *Counters) Opened() {
	m.accepted.Add(1)
	now := m.open.Add(1)
	for {
		most := m.maxOpen.Load()
		if now <= most || m.maxOpen.CompareAndSwap(most, now) {
			return
		}
	}
}

// CountDropped counts a dropped message.
func (m *Counters) CountDropped(reason DropReason) { m.AddDropped(reason, 1) }

// AddDropped counts n dropped messages.
func (m *Counters) AddDropped(reason DropReason, n uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dropped == nil {
		m.dropped = make(map[DropReason]uint64)
	}
	m.dropped[reason] += n
}

// CountRefusal records that the publisher of a message that CountDropped has counted still has it.
func (m *Counters) CountRefusal(reason DropReason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refused == nil {
		m.refused = make(map[DropReason]uint64)
	}
	m.refused[reason]++
}

// Snapshot returns the values of the counters. The caller adds the present sizes of its state.
func (m *Counters) Snapshot() Snapshot {
	dropped := make(map[DropReason]uint64)
	failed := noFailures()
	m.mu.Lock()
	maps.Copy(dropped, m.dropped)
	refused := maps.Clone(m.refused)
	maps.Copy(failed, m.failed)
	m.mu.Unlock()
	return Snapshot{
		ConnectionsAccepted:  m.accepted.Load(),
		ConnectionsOpen:      int(m.open.Load()),
		ClientsAccepted:      m.Clients.Load(),
		ConnectionsMaximum:   int(m.maxOpen.Load()),
		SessionsExpired:      m.Expired.Load(),
		PacketsReceived:      m.In.packets.Load(),
		PacketsSent:          m.Out.packets.Load(),
		BytesReceived:        m.In.bytes.Load(),
		BytesSent:            m.Out.bytes.Load(),
		PublishBytesReceived: m.In.publishBytes.Load(),
		PublishBytesSent:     m.Out.publishBytes.Load(),
		PublishesSent:        m.Out.publishes.Load(),
		MessagesReceived:     m.Received.Load(),
		MessagesDelivered:    m.Delivered.Load(),
		MessagesForwarded:    m.Forwarded.Load(),
		MessagesFromNodes:    m.FromNodes.Load(),
		MessagesHeldBack:     m.HeldBack.Load(),
		DropEventsLost:       m.EventsLost.Load(),
		Dropped:              dropped,
		PublishesRefused:     refused,
		ConnectionsFailed:    failed,
		Latency: Latencies{
			Acknowledge: m.AcknowledgeTime.histogram(), Deliver: m.DeliverTime.histogram(),
			Commit: m.CommitTime.histogram(), Login: m.LoginTime.histogram(),
		},
	}
}

// TotalDropped returns the number of messages that were dropped for any reason.
func (m *Snapshot) TotalDropped() (total uint64) {
	for _, n := range m.Dropped {
		total += n
	}
	return total
}
