package metrics

import "github.com/shoalmq/shoal/packets"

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

	DropDeadLettersFull DropReason = "dead_letters_full"
)

// DroppedEvent is the internal form of shoal.DroppedEvent, which has the documentation.
type DroppedEvent struct {
	ClientID  string
	TopicName string
	QoS       packets.QoS
	Reason    DropReason
}

// DropFilter is an observer of drops that needs only some of them. A drop that no observer wants
// takes no room in the queue of events. WantsDrop is called under the lock of a session, so only
// the packages of this module can implement it.
type DropFilter interface {
	WantsDrop(e DroppedEvent) bool
}

// WantsDrop reports whether an observer of drops needs an event.
func WantsDrop(observer any, e DroppedEvent) bool {
	filter, ok := observer.(DropFilter)
	return !ok || filter.WantsDrop(e)
}
