package limits

import (
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/quota"
)

// Limits bounds the resources of one client. See shoal.Limits.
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
	ClientQueuesOnly     bool
	WhenFull             QueuePolicy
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
}

// Overflow says which limits of a queue nobody has set. A stored queue may exceed these; see
// backlog.Limit.QueueRoom.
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
	setDefault(&l.ReceiveMaximum, 1024)
	setDefault(&l.MaximumPacketSize, 64<<20)
	setDefault(&l.TopicAliasMaximum, 1024)
	setDefault(&l.OutboundTopicAliases, 64)
	setDefault(&l.InFlight, 16384)
	setDefault(&l.InFlightMinimum, 20)
	setDefault(&l.SessionExpiryMaximum, math.MaxUint32)
	setDefault(&l.QueuedMessages, defaultQueuedMessages)
	setDefault(&l.QueuedBytes, max(defaultQueuedBytes, int(l.MaximumPacketSize)))
	setDefault(&l.OutboxBytes, 256<<10)
	setDefault(&l.QoS0Bytes, DefaultQoS0Bytes)
	setDefault(&l.QoS0Wait, 8*time.Second)
	setDefault(&l.BurstBytes, 64<<20)
	setDefault(&l.ConnectTimeout, 10*time.Second)
	setDefault(&l.WriteTimeout, 30*time.Second)
	setDefault(&l.StickyTimeout, 30*time.Second)
	setDefault(&l.Subscriptions, 100_000)
	setDefault(&l.TopicLevels, math.MaxUint16+1)
	setDefault(&l.TopicLength, math.MaxUint16)
	setDefault(&l.UserProperties, 1000)
}

func setDefault[T comparable](p *T, def T) {
	var zero T
	if *p == zero {
		*p = def
	}
}

// Client replaces limits of the broker for one client. See shoal.ClientLimits.
type Client struct {
	Connections          int
	Rate                 admission.RateLimit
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

// Quotas returns the limits as package quota counts them.
func (l *Total) Quotas() (q quota.Limits) {
	q[quota.Sessions] = int64(l.Sessions)
	q[quota.Subscriptions] = int64(l.Subscriptions)
	q[quota.QueuedBytes] = l.QueuedBytes
	q[quota.RetainedMessages] = int64(l.RetainedMessages)
	q[quota.RetainedBytes] = l.RetainedBytes
	return q
}
