package metrics

import "github.com/shoalmq/shoal/packets"

// A new reason to drop a message is defined here: give it a constant, and a row in Drops. The
// metrics, the log, the status, traces and hooks then report it whenever the code calls
// monitor.Drops.Drop, or Refuse if the publisher is told. TestDropReasons in the root package
// requires its public constant and, if it alerts, its name in the example of an alert rule.

// DropReason is the internal form of shoal.DropReason, which has the documentation.
type DropReason string

// The values of DropReason, which are those of package shoal.
const (
	DropExpired       DropReason = "expired"
	DropTooLarge      DropReason = "too_large"
	DropQueueFull     DropReason = "queue_full"
	DropSlowConsumer  DropReason = "slow_consumer"
	DropRefused       DropReason = "refused"
	DropSessionEnded  DropReason = "session_ended"
	DropPeerQueueFull DropReason = "peer_full"
	DropNotServing    DropReason = "not_serving"
	DropStoreAway     DropReason = "store_away"
	DropNotAuthorized DropReason = "not_authorized"
	DropRateLimited   DropReason = "rate_limited"
	DropIntercepted   DropReason = "intercepted"
	DropBrokerFull    DropReason = "broker_full"
	DropBacklogFull   DropReason = "backlog_full"
	DropMemory        DropReason = "memory"
	DropOverLimit     DropReason = "over_limit"
	DropOffline       DropReason = "offline"
	DropCleared       DropReason = "cleared"
	DropReplaced      DropReason = "replaced"

	DropDeadLettersFull DropReason = "dead_letters_full"
)

// DropInfo says how operators learn of the drops for one reason.
type DropInfo struct {
	// Setting is what the warning in the log names as the cause. It is "" for drops that a client or
	// the application has asked for, which get no warning.
	Setting string
	// Alerts says that the reason is in the alert rule. Its series then starts at 0, because rate()
	// does not see the first value of a series as an increase.
	Alerts bool
}

// MemorySetting names the limit of memory.
const MemorySetting = "WithMemoryLimit (limits.memory)"

// Drops has a row for each DropReason.
var Drops = map[DropReason]DropInfo{
	DropExpired:      {},
	DropSessionEnded: {},
	DropIntercepted:  {},
	DropOffline:      {},
	DropCleared:      {},
	DropReplaced:     {},

	DropTooLarge:      {Setting: "the Maximum Packet Size in the client's CONNECT"},
	DropNotServing:    {Setting: "the lease of this node"},
	DropNotAuthorized: {Setting: "the access rules"},
	DropRateLimited:   {Setting: "WithRateLimits (limits.publishes-per-client)"},
	DropRefused: {
		Setting: "the reason code in the client's acknowledgement; a bridge keeps a dead letter",
	},
	DropOverLimit: {
		Setting: "Limits.TopicLevels, TopicLength and UserProperties (limits.topic-levels, …), " +
			"or the size that a cluster stores (maximum-packet-size)",
	},

	DropMemory:        {Alerts: true, Setting: MemorySetting},
	DropStoreAway:     {Alerts: true, Setting: "the Storage, which fails"},
	DropPeerQueueFull: {Alerts: true, Setting: "the speed of the link to another node"},
	DropQueueFull: {
		Alerts: true,
		Setting: "Limits.QueuedMessages and QueuedBytes (limits.queued-messages and " +
			"queued-bytes), or the limits of its user",
	},
	DropSlowConsumer: {
		Alerts:  true,
		Setting: "Limits.QoS0Bytes and QoS0Wait (limits.qos0-wait); the client reads too slowly",
	},
	DropBrokerFull: {
		Alerts: true, Setting: "WithTotalLimits (limits.total), or the limits of a tenant",
	},
	DropBacklogFull: {
		Alerts:  true,
		Setting: "WithBacklogLimit (limits.backlog-bytes), or a disk that is nearly full",
	},
	DropDeadLettersFull: {Alerts: true, Setting: "WithDeadLetterLimits (limits.dead-letter-bytes)"},
}

// DroppedEvent is the internal form of shoal.DroppedEvent, which has the documentation.
type DroppedEvent struct {
	ClientID  string
	TopicName string
	QoS       packets.QoS
	Reason    DropReason
}

// DropFilter is an observer of drops that needs only some of them. A drop that no observer wants
// takes no space in the queue of events. WantsDrop is called under the lock of a session, so only
// the packages of this module can implement it.
type DropFilter interface {
	WantsDrop(e DroppedEvent) bool
}

// WantsDrop reports whether an observer of drops needs an event.
func WantsDrop(observer any, e DroppedEvent) bool {
	filter, ok := observer.(DropFilter)
	return !ok || filter.WantsDrop(e)
}
