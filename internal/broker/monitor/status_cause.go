package monitor

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// StickySetting names the timeout of a sticky group.
const StickySetting = "Limits.StickyTimeout (limits.sticky-timeout)"

const shardsRemedy = "take a backup, and restore it into a store without shards, or into a " +
	"cluster of one node with another redis.prefix"

// causeSettings has the setting that applies to each limit; see also settingOf.
var causeSettings = map[string]string{
	limits.CauseTotal: "TotalLimits.QueuedBytes (limits.total.queued-bytes)",
	limits.CauseTenant: "tenants.Limits.QueuedBytes (shoalctl tenants set --queued-bytes, " +
		"tenants.defaults.queued-bytes)",
	limits.CauseSystemQueue: metrics.Drops[metrics.DropQueueFull].Setting,
	limits.CauseDeadLetters: metrics.Drops[metrics.DropDeadLettersFull].Setting,
	limits.CauseRetained: "RetainedMessages and RetainedBytes (retained-messages and retained-bytes) of the " +
		"tenant, or of limits.total",
	limits.CauseMemory:      metrics.MemorySetting,
	limits.CauseAccessRules: metrics.Drops[metrics.DropNotAuthorized].Setting,
}

// CauseOfDrop returns the cause of a drop from one of the system sessions, if e is one. What a
// removed bridge has left is like the session of a forgotten device.
func CauseOfDrop(e *metrics.DroppedEvent, own *backpressure.SystemSettings) limits.Cause {
	switch {
	case e.Reason == metrics.DropDeadLettersFull:
		return limits.Cause{Limit: limits.CauseDeadLetters, Whose: e.ClientID}
	case e.Reason == metrics.DropQueueFull && naming.IsReserved(e.ClientID) &&
		!own.IsRemoved(e.ClientID):
		return limits.CauseOfQueue(e.ClientID)
	}
	return limits.Cause{}
}

// GivenFunc reports which limits a live session has got in place of those of the broker.
type GivenFunc func(clientID string) (messages, bytes bool)

// settingOf returns the setting that applies.
func settingOf(why limits.Cause, given GivenFunc) string {
	switch why.Limit {
	case limits.CauseShards:
		return "the Storage, whose shards cannot take QoS 2 from a single broker: " + shardsRemedy
	case limits.CauseSystemQueue:
		kind, _ := naming.SplitSystemID(why.Whose)
		switch messages, bytes := given(why.Whose); {
		case !messages && !bytes:
		case !naming.IsReserved(why.Whose):
			return "the client's own limits (Principal.Limits), which apply when it connects"
		case kind == naming.KindSubscription:
			return "MaxQueued of the subscription"
		case bytes:
			return "QueuedBytes of the bridge (its key queued-bytes, or rule-engine.queued-bytes), " +
				"or the size of its ring buffer"
		}
	}
	return causeSettings[why.Limit]
}

// describeCause says in plain English what is at a limit.
func describeCause(why limits.Cause) string {
	kind, name := naming.SplitSystemID(why.Whose)
	switch why.Limit {
	case limits.CauseTenant:
		return fmt.Sprintf("the queues of the tenant %q", why.Whose)
	case limits.CauseSystemQueue:
		if !naming.IsReserved(why.Whose) {
			return fmt.Sprintf("the queue of the client %q", why.Whose)
		}
		if queue := naming.QueueOf(why.Whose); queue != "" {
			return fmt.Sprintf("the queue %s of the bridge %s", queue, name)
		}
		return fmt.Sprintf("the queue of the %s %s", kind, name)
	case limits.CauseDeadLetters:
		if subscription, ok := strings.CutPrefix(name, naming.SubscriptionLetters); ok {
			return "the dead letters of the subscription " + subscription
		}
		return "the dead letters of the bridge " + name
	case limits.CauseMemory:
		return "the queues in memory"
	case limits.CauseRetained:
		return "the retained messages"
	}
	return "the queues of the clients"
}
