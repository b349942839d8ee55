package limits

import (
	"cmp"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Active are Limits with their defaults, as they hold for the broker or for one session. They are
// never changed, only replaced.
type Active struct {
	Limits
	Core core.Limits // the part that the queue applies
	// logLimit is the result of fitIntoLog. The limits of one client do not have it.
	logLimit int
	// clean, unless it is nil, replaces the limits for sessions that end with their connections.
	clean *Active
}

// ForCleanSession returns the limits for a session that ends with its connection.
func (a *Active) ForCleanSession() *Active { return cmp.Or(a.clean, a) }

// Queue has the limits of one queue.
type Queue struct {
	Size     core.Size
	Overflow Overflow
}

// DefaultQueue returns the limits of a queue for which none are set.
func DefaultQueue() Queue {
	return Queue{
		core.Size{Len: defaultQueuedMessages, Bytes: defaultQueuedBytes},
		Overflow{Messages: true, Bytes: true},
	}
}

// Queue returns the limits of the queue.
func (a *Active) Queue() Queue {
	return Queue{core.Size{Len: a.QueuedMessages, Bytes: a.QueuedBytes}, a.overflow}
}

// With returns the limits that a user has, as far as these are set, in place of those of q.
func (q Queue) With(user fsm.QueueLimits) Queue {
	override(&q.Size.Len, int(user.Messages))
	override(&q.Size.Bytes, int(user.Bytes))
	q.Overflow.Messages = q.Overflow.Messages && user.Messages == 0
	q.Overflow.Bytes = q.Overflow.Bytes && user.Bytes == 0
	return q
}

func (l *Limits) setQueue(q Queue) {
	l.QueuedMessages, l.QueuedBytes, l.overflow = q.Size.Len, q.Size.Bytes, q.Overflow
}

// Renew returns the limits that a session must have now. a are those that it had so far, or those
// of its new connection, and q is the size of its queue.
//
// Whatever concerns the queue follows the limits in force. The others stay until the client
// connects again, because its CONNACK or its window depends on them. So does a higher limit of
// subscriptions, which the client may rely on. Sessions with equal limits share the result, as far
// as possible.
func (s *Set) Renew(a *Active, q Queue) *Active {
	general := s.Load()
	l := a.Limits
	l.setQueue(q)
	l.WhenFull, l.ClientQueuesOnly = general.WhenFull, general.ClientQueuesOnly
	l.BurstBytes, l.InFlightBytes = general.BurstBytes, general.InFlightBytes
	l.QoS0Bytes, l.QoS0Wait = general.QoS0Bytes, general.QoS0Wait
	l.StickyTimeout = general.StickyTimeout
	if !l.hasOwnSubscriptions {
		l.Subscriptions = max(l.Subscriptions, general.Subscriptions)
	}
	switch l {
	case general.Limits:
		return general
	case a.Limits:
		return a
	}
	return s.activate(l)
}

// Most returns the size up to which the queue of a user with some limits may grow now.
func (s *Set) Most(user fsm.QueueLimits, tenant string) core.Size {
	q := s.Load().Queue().With(user)
	l := core.Limits{QueuedMessages: q.Size.Len, QueuedBytes: q.Size.Bytes}
	l.Overflow = s.overflowOf(q.Overflow)
	return l.Most(tenant)
}

// ForClient returns the limits for a client whose user has limits, or nil. It treats invalid values
// as zero.
func (s *Set) ForClient(l *Client) *Active {
	general := s.Load()
	if l == nil {
		return general
	}
	own := general.Limits
	override(&own.ReceiveMaximum, l.ReceiveMaximum)
	override(&own.InFlight, l.InFlight)
	own.setQueue(general.Queue().With(l.Queue()))
	override(&own.Subscriptions, l.Subscriptions)
	own.hasOwnSubscriptions = l.Subscriptions > 0
	override(&own.KeepAliveMaximum, l.KeepAliveMaximum)
	override(&own.MaximumPacketSize, min(l.MaximumPacketSize, own.MaximumPacketSize))
	override(&own.SessionExpiryMaximum, min(l.SessionExpiryMaximum, own.SessionExpiryMaximum))
	return s.activate(own)
}

// Queue returns what a session stores of the limits of its user. l may be nil.
func (l *Client) Queue() (q fsm.QueueLimits) {
	if l != nil {
		q.Messages, q.Bytes = uint64(max(0, l.QueuedMessages)), uint64(max(0, l.QueuedBytes))
	}
	return q
}

func (s *Set) overflowOf(o Overflow) core.Overflow {
	return core.Overflow{Messages: o.Messages, Bytes: o.Bytes, Store: s.cfg.Room}
}

func (s *Set) activate(l Limits) *Active {
	burst := l.BurstBytes
	if burst == 1 || l.QueuedMessages < defaultQueuedMessages ||
		l.QueuedBytes < defaultQueuedBytes {
		burst = 0
	}
	return &Active{Limits: l, clean: s.cleanLimits(l), Core: core.Limits{
		ShortOfMemory:  &s.shortOfMemory,
		QueuedMessages: l.QueuedMessages,
		QueuedBytes:    l.QueuedBytes,
		Overflow:       s.overflowOf(l.overflow),
		DropOldest:     l.WhenFull == QueueDropOldest,
		Wait:           l.WhenFull.Waits(),
		BurstBytes:     burst,
		ReceiveMaximum: int(l.ReceiveMaximum),
		OutboxBytes:    l.OutboxBytes,
		InFlightBytes:  l.InFlightBytes,
		PageLen:        s.cfg.PageLen,
	}}
}

// cleanLimits returns the limits for a session that ends with its connection, or nil if they are l.
// Its queue cannot go to the disk, so the default size follows the memory limit. Publishers then
// wait for a slow subscriber before limits.Shedder would drop its messages.
func (s *Set) cleanLimits(l Limits) *Active {
	most := 2 * int64(memory.LargestMessage(s.cfg.Memory.Limit()))
	clean := l
	clean.overflow = Overflow{}
	if l.QueuedBytes == defaultQueuedBytes && most < defaultQueuedBytes {
		clean.QueuedBytes = int(most)
	}
	if clean == l {
		return nil
	}
	return s.activate(clean)
}
