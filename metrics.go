package shoal

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
)

// Metrics are counters since the start of the broker, and current values. In a cluster they
// describe this node only.
type Metrics struct {
	// Connections and clients.
	ConnectionsAccepted uint64
	ConnectionsOpen     int
	ConnectionsMaximum  int    // highest value of ConnectionsOpen
	ClientsAccepted     uint64 // connections whose CONNECT was accepted
	// ConnectionsFailed counts connections that have ended by a fault. Its keys are tls_handshake,
	// websocket_upgrade, connect_timeout, protocol_error, keep_alive, write_timeout and taken_over.
	ConnectionsFailed map[string]uint64

	// Sessions.
	Sessions             int
	SessionsOffline      int    // sessions of disconnected clients
	SessionsExpired      uint64 // sessions that ended because their client did not return in time
	SessionSubscriptions int    // subscriptions of all sessions
	Subscriptions        int    // those of clients and the program, a shared group counted once
	QueuedBytes          int64  // size of the messages in the queues, those in flight included
	BacklogBytes         int64  // size of the queued messages on disk; see WithBacklogLimit
	BacklogLimit         int64  // its present limit; 0 if there is none, 1 if the store is full
	// QueuedMessages is the number of these messages, and LongestQueue that in the longest queue.
	// With very many sessions, they may be up to 30 s old.
	QueuedMessages int
	LongestQueue   int
	// FullestQueue is the greatest share of its own limits, in messages or bytes, that a queue
	// uses.
	FullestQueue float64

	// Retained messages.
	RetainedMessages int
	RetainedBytes    int64

	// The records of all tables, and their size; see WithTableLimit.
	TableRecords int
	TableBytes   int64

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
	// PublishesRefused is the part of Dropped that is no loss: the publisher got an error or no
	// acknowledgement, and can send the message again. Each attempt counts.
	PublishesRefused map[DropReason]uint64

	// MemoryUsed and MemoryLimit are 0 without WithMemoryLimit.
	MemoryUsed  uint64 // memory of the process in bytes
	MemoryLimit uint64

	// Refused counts requests that were refused because of a limit. Its keys are sessions,
	// subscriptions, queued_bytes, retained_messages and retained_bytes (see TotalLimits),
	// memory (WithMemoryLimit), topic and user_properties (Limits), and user_connections
	// (ClientLimits).
	Refused map[string]uint64

	Latency Latencies
}

// Latencies says how long things have taken on this node. Of each connection, at most one message
// in 10 ms is timed in each direction.
type Latencies struct {
	// Acknowledge is the time from a PUBLISH to its PUBACK or PUBREC.
	Acknowledge Histogram
	// Deliver is the time from the arrival of a message at this node until it is written to a
	// subscriber that was connected then. It includes the time in the subscriber's queue.
	Deliver Histogram
	// Commit is the time in which the Storage or the replicated log stores changes of sessions.
	Commit Histogram
	// Login is the time from a CONNECT to its CONNACK, whether the client is accepted or not.
	Login Histogram
}

// HistogramBuckets is the number of buckets of a [Histogram].
const HistogramBuckets = 20

// Histogram counts durations.
type Histogram struct {
	// Counts has the number of durations in each bucket: those up to its bound that are not in an
	// earlier one. See HistogramBounds.
	Counts [HistogramBuckets]uint64
	Sum    time.Duration
}

// HistogramBounds returns the upper bounds of the buckets, from 25 µs to a minute. The last bucket
// has none.
func HistogramBounds() []time.Duration { return slices.Clone(metrics.Bounds[:]) }

// Count returns the number of durations.
func (h Histogram) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// Add returns the durations of both histograms, such as those of two nodes.
func (h Histogram) Add(o Histogram) Histogram {
	for i, c := range o.Counts {
		h.Counts[i] += c
	}
	h.Sum += o.Sum
	return h
}

// Sub returns the durations since an earlier state of the histogram. It returns h if the counts
// have begun again since.
func (h Histogram) Sub(earlier Histogram) Histogram {
	since := Histogram{Sum: h.Sum - earlier.Sum}
	for i, c := range earlier.Counts {
		if c > h.Counts[i] {
			return h
		}
		since.Counts[i] = h.Counts[i] - c
	}
	return since
}

// Quantile estimates the duration that the share q of all durations does not exceed, such as 0.99.
// It is 0 for an empty histogram, and at most the last bound.
func (h Histogram) Quantile(q float64) time.Duration {
	if h.Count() == 0 {
		return 0
	}
	rank := min(max(q, 0), 1) * float64(h.Count())
	lower := time.Duration(0)
	for i, upper := range metrics.Bounds {
		n := float64(h.Counts[i])
		if n > 0 && rank <= n {
			return lower + time.Duration(float64(upper-lower)*rank/n)
		}
		rank, lower = rank-n, upper
	}
	return lower
}

// Metrics returns the current metrics of this node. It may be called at any time.
func (b *Broker) Metrics() Metrics {
	return publicMetrics(partsOf(b).engine.Metrics())
}
