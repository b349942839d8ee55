package shoal

// Metrics are counters since the start of the broker, and current values. In a cluster they
// describe this node only.
type Metrics struct {
	// Connections and clients.
	ConnectionsAccepted uint64
	ConnectionsOpen     int
	ConnectionsMaximum  int    // highest value of ConnectionsOpen
	ClientsAccepted     uint64 // connections whose CONNECT was accepted

	// Sessions.
	Sessions             int
	SessionsOffline      int    // sessions of disconnected clients
	SessionsExpired      uint64 // sessions that ended because their client did not return in time
	SessionSubscriptions int    // subscriptions of all sessions
	Subscriptions        int    // those of clients and the program, a shared group counted once
	QueuedBytes          int64  // size of the messages in the queues, those in flight included

	// Retained messages.
	RetainedMessages int
	RetainedBytes    int64

	// Traffic with clients.
	PacketsReceived      uint64 // packets of all types
	PacketsSent          uint64
	BytesReceived        uint64 // size of these packets
	BytesSent            uint64
	MessagesReceived     uint64 // PUBLISH packets
	PublishesSent        uint64 // PUBLISH packets, including those that were sent again
	PublishBytesReceived uint64 // size of the PUBLISH packets
	PublishBytesSent     uint64

	// Messages that were routed.
	MessagesDelivered uint64 // to sessions of this node, counted once per session
	MessagesForwarded uint64 // to other nodes
	MessagesFromNodes uint64 // from other nodes
	MessagesHeldBack  uint64 // acknowledged late because a queue was full; see QueueWait
	HeldBack          int    // messages whose acknowledgement is delayed now
	// ExchangesOpen is the number of QoS 2 messages and wills in a cluster that may still be
	// published again. It falls to 0 when all publishers are connected and have their answers.
	ExchangesOpen int

	// Dropped counts dropped messages by reason. DropEventsLost counts events that were not
	// reported; see DropObserver.
	Dropped        map[DropReason]uint64
	DropEventsLost uint64

	// MemoryUsed and MemoryLimit are 0 without WithMemoryLimit.
	MemoryUsed  uint64 // memory of the process in bytes
	MemoryLimit uint64

	// Refused counts requests that were refused because of a limit. Its keys are sessions,
	// subscriptions, queued_bytes, retained_messages and retained_bytes (see TotalLimits),
	// memory (WithMemoryLimit), topic and user_properties (Limits).
	Refused map[string]uint64
}

// Metrics returns the current metrics of this node. It may be called at any time.
func (b *Broker) Metrics() Metrics {
	return publicMetrics(b.engine.Metrics())
}
