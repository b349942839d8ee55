package tenants

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

// Limits are those of one tenant in the whole cluster. A zero field means the default, or no limit
// if there is no default either. Lowering a limit closes no connection. Only a lower QueuedBytes
// deletes data: the longest queues lose as much as the shorter ones need.
//
// The limits of connections and sessions are exact, because a node asks all others before it admits
// a client (internal/broker/limits/tenant_admit.go). If a node does not answer within a second, its
// last report counts. So a failed node delays such logins by a second until it is evicted. After a
// failover or a restart, the sessions of a large fleet count only once they are restored.
//
// A client that is still connected may always connect again, to any node. When a node is drained or
// stopped, whoever connects first gets the connections that have become free. When a node fails,
// they are reserved for a minute, for any client that has a session or had one in the last minute.
// Clients above a lowered limit may reconnect within a minute, but not after a restart of all
// nodes. Their sessions stay even then.
//
// A tenant can exceed the other limits a little. In a cluster of n nodes:
//
//   - Subscriptions: nodes that count at the same moment can each give out all the subscriptions
//     that are still free, so the tenant may get n times as many as were free.
//   - Retained messages: each node may fill the free space until it has applied the messages of the
//     other nodes, which usually takes milliseconds. On one node, several publishers that publish
//     at the same moment can each store the last message that fits.
//   - Delayed messages: nodes that write at the same moment can each fill the free space.
//   - Rates: over t seconds, the tenant gets at most 1 + 1.25*n/t times its rate, however its
//     clients are spread over the nodes.
//   - Queued bytes: each other node adds 1/16 of the limit, and what it accepts during one request
//     between the nodes. A queue does not count while its session moves. Beside long queues of its
//     clients, the tenant's messages in bridges can bring it to twice the limit, and so can a
//     start, a failover or a restore. Wills, and dead letters of QoS 0, are dropped once twice the
//     limit is reached.
//
// A message in a bridge counts for a tenant only if its topic or its publisher's ClientID has the
// tenant's prefix. Events of clients and of presence have none, nor has the result of a rule that
// is published outside the tenant. So leave space for these in the bridge's queue. The tenant's
// publishers are also refused when its messages alone fill that queue. Nothing counts in a removed
// bridge, nor in a subscription that has been closed for an hour and applies no backpressure.
type Limits struct {
	// Connections and Sessions limit clients; Sessions includes those that are disconnected. A
	// further client is refused with Quota exceeded (0x97), or Server unavailable in MQTT 3.
	Connections int64 `json:"connections,omitempty"`
	Sessions    int64 `json:"sessions,omitempty"`
	// Subscriptions limits those of all sessions. A further one is refused with Quota exceeded.
	Subscriptions int64 `json:"subscriptions,omitempty"`
	// QueuedBytes limits the queues of all sessions, and the tenant's messages that wait for a
	// bridge or a durable subscription, or are dead letters. At the limit, the longest queues lose
	// messages as [shoal.TotalLimits] describes. If more is waiting there than in any client's
	// queue, the tenant's QoS 1 and 2 messages are refused with Quota exceeded.
	QueuedBytes int64 `json:"queued_bytes,omitempty"`
	// RetainedMessages and RetainedBytes limit the retained messages; see [shoal.TotalLimits].
	RetainedMessages int64 `json:"retained_messages,omitempty"`
	RetainedBytes    int64 `json:"retained_bytes,omitempty"`
	// DelayedMessages and DelayedBytes limit the messages that wait in package hook/delayed. A
	// further one is refused with Quota exceeded.
	DelayedMessages int64 `json:"delayed_messages,omitempty"`
	DelayedBytes    int64 `json:"delayed_bytes,omitempty"`
	// MessagesPerSecond and BytesPerSecond limit the PUBLISH packets of all clients. Above them,
	// the broker reads their connections more slowly. If a connection is closed meanwhile, its
	// waiting messages are not accepted.
	MessagesPerSecond int64 `json:"messages_per_second,omitempty"`
	BytesPerSecond    int64 `json:"bytes_per_second,omitempty"`
}

// Unlimited is the value of a field of [Limits] that has no limit, whatever the default is.
const Unlimited = -1

// maxLimit leaves space for sums, and is exact in JSON.
const maxLimit int64 = 1 << 53

// field is a field of Limits, with its name for errors.
type field struct {
	name  string
	value *int64
}

func (l *Limits) fields() []field {
	return []field{
		{"connections", &l.Connections},
		{"sessions", &l.Sessions},
		{"subscriptions", &l.Subscriptions},
		{"queued bytes", &l.QueuedBytes},
		{"retained messages", &l.RetainedMessages},
		{"retained bytes", &l.RetainedBytes},
		{"delayed messages", &l.DelayedMessages},
		{"delayed bytes", &l.DelayedBytes},
		{"messages per second", &l.MessagesPerSecond},
		{"bytes per second", &l.BytesPerSecond},
	}
}

func (l *Limits) check() error {
	var wrong []error
	for _, f := range l.fields() {
		if *f.value < Unlimited || *f.value > maxLimit {
			wrong = append(wrong, fmt.Errorf("%w: the limit of %s is %d; use 1 to %d, 0 for the "+
				"default, or -1 for no limit", shoal.ErrInvalidArgument, f.name, *f.value, maxLimit))
		}
	}
	return errors.Join(wrong...)
}

// effective returns own with the defaults in place of its zeros. It has no zeros.
func effective(own, defaults Limits) Limits {
	others := defaults.fields()
	for i, f := range own.fields() {
		*f.value = cmp.Or(*f.value, *others[i].value, Unlimited)
	}
	return own
}

// forLimiter converts limits to the form of the limiter, in which 0 is no limit.
func forLimiter(l Limits) limits.TenantLimits {
	for _, f := range l.fields() {
		*f.value = max(0, *f.value)
	}
	return limits.TenantLimits(l)
}
