package limits

import (
	"cmp"
	"math"
	"time"
)

// Limits bounds the resources of one client. See shoal.Limits, which has the same exported fields
// in the same order.
type Limits struct {
	ReceiveMaximum       uint16
	MaximumPacketSize    uint32
	TopicAliasMaximum    uint16
	OutboundTopicAliases uint16
	InFlight             uint16
	InFlightMinimum      uint16
	InFlightBytes        int
	SessionExpiryMaximum uint32
	MessageExpiryMaximum uint32
	QueuedMessages       int
	QueuedBytes          int
	WhenFull             QueuePolicy
	ClientQueuesOnly     bool
	OutboxBytes          int
	QoS0Bytes            int
	QoS0Wait             time.Duration
	BurstBytes           int
	ConnectTimeout       time.Duration
	WriteTimeout         time.Duration
	StickyTimeout        time.Duration
	KeepAliveMaximum     uint16
	Subscriptions        int
	TopicLevels          int
	TopicLength          int
	UserProperties       int
	overflow             Overflow
	hasOwnSubscriptions  bool // Subscriptions is a limit of the client's user
}

// Overflow says which limits of a queue nobody has set. A stored queue may exceed these; see
// Backlog.QueueRoom.
type Overflow struct{ Messages, Bytes bool }

// QueuePolicy says what happens to a message for a full queue. See shoal.QueuePolicy.
type QueuePolicy uint8

// The values of QueuePolicy, which are those of package shoal.
const (
	QueueWait QueuePolicy = iota
	QueueDropNewest
	QueueDropOldest
	QueueWaitAlways
)

// Waits reports whether a full queue slows its publishers down.
func (p QueuePolicy) Waits() bool { return p == QueueWait || p == QueueWaitAlways }

// Limits below these defaults are strict: BurstBytes does not apply to them.
const (
	defaultQueuedMessages = 100_000
	defaultQueuedBytes    = 64 << 20
	DefaultQoS0Bytes      = 4 << 20
)

// SetDefaults replaces the fields that are zero by their defaults.
func (l *Limits) SetDefaults() {
	l.ReceiveMaximum = cmp.Or(l.ReceiveMaximum, 1024)
	l.MaximumPacketSize = cmp.Or(l.MaximumPacketSize, 64<<20)
	l.TopicAliasMaximum = cmp.Or(l.TopicAliasMaximum, 1024)
	l.OutboundTopicAliases = cmp.Or(l.OutboundTopicAliases, 64)
	l.InFlight = cmp.Or(l.InFlight, 16384)
	l.InFlightMinimum = cmp.Or(l.InFlightMinimum, 20)
	l.SessionExpiryMaximum = cmp.Or(l.SessionExpiryMaximum, math.MaxUint32)
	l.QueuedMessages = cmp.Or(l.QueuedMessages, defaultQueuedMessages)
	l.QueuedBytes = cmp.Or(l.QueuedBytes, max(defaultQueuedBytes, int(l.MaximumPacketSize)))
	l.OutboxBytes = cmp.Or(l.OutboxBytes, 256<<10)
	l.QoS0Bytes = cmp.Or(l.QoS0Bytes, DefaultQoS0Bytes)
	l.QoS0Wait = cmp.Or(l.QoS0Wait, 8*time.Second)
	l.BurstBytes = cmp.Or(l.BurstBytes, 64<<20)
	l.ConnectTimeout = cmp.Or(l.ConnectTimeout, 10*time.Second)
	l.WriteTimeout = cmp.Or(l.WriteTimeout, 30*time.Second)
	l.StickyTimeout = cmp.Or(l.StickyTimeout, 30*time.Second)
	l.Subscriptions = cmp.Or(l.Subscriptions, 100_000)
	l.TopicLevels = cmp.Or(l.TopicLevels, math.MaxUint16+1)
	l.TopicLength = cmp.Or(l.TopicLength, math.MaxUint16)
	l.UserProperties = cmp.Or(l.UserProperties, 1000)
}

// Client replaces limits of the broker for one client. See shoal.ClientLimits.
type Client struct {
	Connections          int
	Rate                 RateLimit
	ReceiveMaximum       uint16
	InFlight             uint16
	QueuedMessages       int
	QueuedBytes          int
	Subscriptions        int
	KeepAliveMaximum     uint16
	MaximumPacketSize    uint32
	SessionExpiryMaximum uint32
}

func override[T int | uint16 | uint32](limit *T, own T) {
	if own > 0 {
		*limit = own
	}
}

// Total bounds what all sessions use together. See shoal.TotalLimits.
type Total struct {
	Sessions         int
	Subscriptions    int
	QueuedBytes      int64
	RetainedMessages int
	RetainedBytes    int64
}

// Quotas returns the limits as an Account counts them.
func (l *Total) Quotas() (q Quota) {
	q[Sessions] = int64(l.Sessions)
	q[Subscriptions] = int64(l.Subscriptions)
	q[QueuedBytes] = l.QueuedBytes
	q[RetainedMessages] = int64(l.RetainedMessages)
	q[RetainedBytes] = l.RetainedBytes
	return q
}

// MinHeadroom is the least by which a queue may exceed its limits for messages that have no other
// place, such as those of a group's member whose session has ended. Half of the headroom is the
// reserve of handlers. The rest is for messages that are on their way.
const MinHeadroom = 64 << 20
