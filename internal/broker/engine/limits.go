package engine

import (
	"context"
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/quota"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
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
	overflow             overflow
}

// overflow says which limits of a queue nobody has set. A stored queue may exceed these; see
// backlog.Limit.QueueRoom.
type overflow struct{ messages, bytes bool }

// setQueue applies the limits that one queue has, as far as they are positive.
func (l *Limits) setQueue(messages, bytes int) {
	override(&l.QueuedMessages, messages)
	override(&l.QueuedBytes, bytes)
	l.overflow.messages = l.overflow.messages && messages <= 0
	l.overflow.bytes = l.overflow.bytes && bytes <= 0
}

// QueuePolicy says what happens to a message for a full queue. See shoal.QueuePolicy.
type QueuePolicy uint8

// The values of QueuePolicy, which are those of package shoal.
const (
	QueueWait QueuePolicy = iota
	QueueDropNewest
	QueueDropOldest
	QueueWaitAlways
)

func (p QueuePolicy) waits() bool { return p == QueueWait || p == QueueWaitAlways }

// Limits below these defaults are strict: BurstBytes does not apply to them.
const (
	defaultQueuedMessages = 100_000
	defaultQueuedBytes    = 64 << 20
	defaultQoS0Bytes      = 4 << 20
)

// SetDefaults replaces the fields that are zero by their defaults.
func (l *Limits) SetDefaults() {
	setDefault(&l.ReceiveMaximum, 1024)
	setDefault(&l.MaximumPacketSize, 64<<20)
	setDefault(&l.TopicAliasMaximum, 1024)
	setDefault(&l.OutboundTopicAliases, 64)
	setDefault(&l.InFlight, 16384)
	setDefault(&l.InFlightMinimum, 20)
	setDefault(&l.SessionExpiryMaximum, NeverExpires)
	setDefault(&l.QueuedMessages, defaultQueuedMessages)
	setDefault(&l.QueuedBytes, max(defaultQueuedBytes, int(l.MaximumPacketSize)))
	setDefault(&l.OutboxBytes, 256<<10)
	setDefault(&l.QoS0Bytes, defaultQoS0Bytes)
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

// NeverExpires is the Session Expiry Interval that means never.
const NeverExpires = 0xFFFFFFFF

func setDefault[T comparable](p *T, def T) {
	var zero T
	if *p == zero {
		*p = def
	}
}

// activeLimits are Limits with defaults, and the part of them that package session uses. They
// are never changed, only replaced.
type activeLimits struct {
	Limits
	core core.Limits
	// logLimit is the result of fitIntoLog. Only Broker.limits has it, and the limits of one client
	// do not.
	logLimit int
	// clean, unless it is nil, replaces the limits for sessions that end with their connections.
	clean *activeLimits
}

func (b *Broker) newActiveLimits(l Limits) *activeLimits {
	burst := l.BurstBytes
	if burst == 1 || l.QueuedMessages < defaultQueuedMessages ||
		l.QueuedBytes < defaultQueuedBytes {
		burst = 0
	}
	return &activeLimits{Limits: l, clean: b.cleanLimits(l), core: core.Limits{
		ShortOfMemory:  &b.shortOfMemory,
		QueuedMessages: l.QueuedMessages,
		QueuedBytes:    l.QueuedBytes,
		Overflow:       b.queueOverflow(l.overflow),
		DropOldest:     l.WhenFull == QueueDropOldest,
		Wait:           l.WhenFull.waits(),
		BurstBytes:     burst,
		ReceiveMaximum: int(l.ReceiveMaximum),
		OutboxBytes:    l.OutboxBytes,
		InFlightBytes:  l.InFlightBytes,
		PageLen:        b.cfg.PageLen,
	}}
}

func (b *Broker) queueOverflow(o overflow) core.Overflow {
	return core.Overflow{Messages: o.messages, Bytes: o.bytes, Store: b.backlog}
}

// Limits returns the limits in force.
func (b *Broker) Limits() Limits { return b.limits.Load().Limits }

// SetLimits replaces the limits. It adds the defaults, and reduces the limits to what the cluster
// and the Capabilities allow.
func (b *Broker) SetLimits(l Limits) {
	// The default stays one if the program passes back what Limits has returned.
	old := b.limits.Load()
	b.writeTimeoutSet.Store(l.WriteTimeout != 0 &&
		(old == nil || b.writeTimeoutSet.Load() || l.WriteTimeout != old.WriteTimeout))
	l.overflow = overflow{
		messages: l.QueuedMessages == 0 ||
			old != nil && old.overflow.messages && l.QueuedMessages == old.QueuedMessages,
		bytes: l.QueuedBytes == 0 ||
			old != nil && old.overflow.bytes && l.QueuedBytes == old.QueuedBytes,
	}
	sizeIsChosen := l.MaximumPacketSize != 0
	l.SetDefaults()
	if !sizeIsChosen {
		l.MaximumPacketSize = min(l.MaximumPacketSize, memory.LargestMessage(b.MemoryLimit()))
	}
	logLimit := b.fitIntoLog(&l, sizeIsChosen)
	b.caps.limit(&l)
	active := b.newActiveLimits(l)
	active.logLimit = logLimit
	b.limits.Store(active)
	b.reviewProtected()
}

// SetConnectionLimits replaces the limits for new connections.
func (b *Broker) SetConnectionLimits(l admission.ConnectionLimits) { b.connLimits.Set(&l) }

// SetRateLimits replaces the limits for publishing.
func (b *Broker) SetRateLimits(l admission.RateLimits) {
	b.rateLimits.Store(admission.NewRateLimiters(&l))
}

// SetTotalLimits replaces the limits of all sessions together.
func (b *Broker) SetTotalLimits(l TotalLimits) { b.totals.set(&l) }

// ClientLimits replaces limits of the broker for one client. See shoal.ClientLimits.
type ClientLimits struct {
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

// applyLimits sets the limits of the client. It treats invalid values as zero.
func (c *Conn) applyLimits(l *ClientLimits) {
	c.limits = c.b.limits.Load()
	if c.extras != nil {
		c.extras.ownRate = nil
	}
	defer func() { c.takeRates(c.b.rateLimits.Load()) }()
	if l == nil {
		return
	}
	own := c.limits.Limits
	override(&own.ReceiveMaximum, l.ReceiveMaximum)
	override(&own.InFlight, l.InFlight)
	own.setQueue(l.QueuedMessages, l.QueuedBytes)
	override(&own.Subscriptions, l.Subscriptions)
	override(&own.KeepAliveMaximum, l.KeepAliveMaximum)
	override(&own.MaximumPacketSize, min(l.MaximumPacketSize, own.MaximumPacketSize))
	override(&own.SessionExpiryMaximum, min(l.SessionExpiryMaximum, own.SessionExpiryMaximum))
	c.limits = c.b.newActiveLimits(own)
	if rate := l.Rate; !rate.IsZero() {
		c.ensureExtras().ownRate = &rate
	}
}

func override[T int | uint16 | uint32](limit *T, own T) {
	if own > 0 {
		*limit = own
	}
}

const (
	// memoryTimeout is how long a publisher waits for free memory before its message is
	// refused.
	memoryTimeout      = 2 * time.Second
	memoryPollInterval = 20 * time.Millisecond

	reasonNoMemory = "the server has no memory for more; publish again later"
)

var (
	errNoMemory = &errs.Error{
		ReasonCode: packets.ServerBusy,
		Reason:     "the server has no memory for more; connect again later",
	}
	errNoMemoryForMore   = &errs.Error{ReasonCode: packets.QuotaExceeded, Reason: reasonNoMemory}
	errTooManyProperties = errs.ErrTooManyProperties
	errTopicTooLong      = &errs.Error{
		ReasonCode: packets.TopicNameInvalid,
		Reason:     "the topic has more levels, or bytes, than the server allows",
	}
	errFilterTooLong = &errs.Error{
		ReasonCode: packets.TopicFilterInvalid,
		Reason:     "the topic filter has more levels, or bytes, than the server allows",
	}
	errRetainedFull = errs.ErrRetainedFull
)

// topicTooLong reports whether a TopicName or TopicFilter exceeds the Limits.
func (b *Broker) topicTooLong(topic string) bool {
	l := b.limits.Load()
	if len(topic) <= l.TopicLength && (len(topic) < l.TopicLevels ||
		strings.Count(topic, "/") < l.TopicLevels) {
		return false
	}
	if isReserved(topic) { // only the broker uses it, for example for dead letters
		return false
	}
	b.counters.TooLong.Add(1)
	return true
}

func (b *Broker) tooManyProperties(p *packets.Properties) bool {
	if len(p.UserProperties) <= b.limits.Load().UserProperties {
		return false
	}
	b.counters.TooManyProperties.Add(1)
	return true
}

// withinLimits applies the limits of the broker to a PUBLISH.
func (c *Conn) withinLimits(batch *Batch, p *packets.Publish) *refusal {
	e, why := c.b.exceedsLimits(p, c.clientID, func() context.Context {
		batch.Flush()
		return c.context()
	})
	if e == nil {
		return nil
	}
	return &refusal{code: e.ReasonCode, reason: e.Reason, drop: why}
}

// exceedsLimits returns the error and the reason for a message that exceeds a limit, and otherwise
// nil. If it has to wait for memory, it calls beforeWait, which returns the context of the wait.
func (b *Broker) exceedsLimits(p *packets.Publish, publisher string,
	beforeWait func() context.Context,
) (*errs.Error, metrics.DropReason) {
	switch {
	case b.topicTooLong(p.TopicName):
		return errTopicTooLong, metrics.DropOverLimit
	case b.tooManyProperties(&p.Properties):
		return errTooManyProperties, metrics.DropOverLimit
	case b.memory.Over() && !b.awaitMemory(beforeWait(), 0):
		return errNoMemoryForMore, metrics.DropMemory
	case p.Retain && b.lacksMemoryToRetain(p, publisher), b.lacksMemoryToQueue(p):
		return errNoMemoryForMore, metrics.DropMemory
	case p.Retain && !b.mayRetain(p, publisher):
		return b.whyNotRetained(p.TopicName), metrics.DropBrokerFull
	}
	return nil, ""
}

// limitExpiry applies Limits.MessageExpiryMaximum to a new message. The broker's own messages, such
// as dead letters, have their own lifetimes.
func (b *Broker) limitExpiry(p *packets.Publish) {
	most := b.limits.Load().MessageExpiryMaximum
	if most > 0 && !isSys(p.TopicName) {
		interval := &p.Properties.MessageExpiryInterval
		*interval = packets.Some(min(interval.Or(most), most))
	}
}

// awaitMemory waits up to memoryTimeout until n more bytes may be used, and reports whether they
// may.
func (b *Broker) awaitMemory(ctx context.Context, n int) bool {
	ctx, cancel := context.WithTimeout(ctx, memoryTimeout)
	defer cancel()
	tick := time.NewTicker(memoryPollInterval)
	defer tick.Stop()
	for !b.memory.Fits(n) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			b.counters.NoMemory.Add(1)
			return false
		}
	}
	return true
}

// checkMemoryForPacket ends the connection if there is no memory for the rest of a packet that has
// not arrived completely. The connection must then end, because the packet cannot be refused.
func (c *Conn) checkMemoryForPacket() *connEnd {
	n := c.rd.Growth()
	if n == 0 || c.b.memory.Fits(n) || c.b.awaitMemory(c.context(), n) || c.closing.Load() != nil {
		return nil
	}
	return &connEnd{
		code: packets.QuotaExceeded, err: errNoMemoryForMore, notify: true, reason: reasonNoMemory,
	}
}

// mayPublish applies the same limits to a message that the program publishes.
func (b *Broker) mayPublish(m *Message, publisher string, beforeWait func() context.Context) error {
	p := publishOf(m)
	e, why := b.exceedsLimits(&p, publisher, beforeWait)
	if e == nil {
		return nil
	}
	b.reportRefusal(metrics.DroppedEvent{
		ClientID: publisher, TopicName: m.TopicName, QoS: m.QoS, Reason: why,
	})
	return e
}

// checkSubscriptionLimits returns an error if a subscription exceeds the Limits, or if there is no
// free memory.
func (c *Conn) checkSubscriptionLimits(p *packets.Subscription, user []packets.UserProperty) error {
	switch {
	case c.b.topicTooLong(p.TopicFilter):
		return errFilterTooLong
	case c.b.tooManyProperties(&packets.Properties{UserProperties: user}):
		return errTooManyProperties
	case c.b.memory.Over():
		c.b.counters.NoMemory.Add(1)
		return errNoMemoryForMore
	}
	return nil
}

// refusedByLimits returns the value of Snapshot.Refused.
func (b *Broker) refusedByLimits() map[string]uint64 {
	m := map[string]uint64{
		"memory": b.counters.NoMemory.Load(), "topic": b.counters.TooLong.Load(),
		"user_properties": b.counters.TooManyProperties.Load(), "user_connections": b.userLimits.Refused(),
	}
	for k := range quota.Kind(quota.Kinds) {
		m[k.String()] = b.totals.Whole.Refused(k)
	}
	return m
}
