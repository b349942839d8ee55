package limits

import "sync/atomic"

// Many queues share a limit of QueuedBytes. At that limit, whoever has the longest queue pays:
//
//   - The longest queues of clients, down to 7/8 of the longest, get no more messages.
//   - A shorter queue gets its message all the same, and the account borrows the space. The broker
//     then drops as many bytes from the longest queues, and calls Repay.
//   - Small queues count as equally long, and always get their message. If even the longest queue
//     is small, as after one message to a whole fleet, the oldest messages are dropped.
//   - A tenant's messages in the system sessions, such as those of bridges, are "waiting". They
//     count as one more queue of the tenant, from which nothing may be dropped. While that is the
//     longest one, the tenant's publishers are refused.

// QuotaQueues describes the queues of a tenant on one node, or on several.
type QuotaQueues struct {
	Bytes   int64 // all of them, with those that are Waiting
	Waiting int64
	Longest int64 // the bytes in the longest queue of a client, or more
	// Full says that the tenant alone has reached the limits of one of the system sessions.
	Full bool
}

// Plus returns the queues of two nodes together.
func (q QuotaQueues) Plus(other QuotaQueues) QuotaQueues {
	return QuotaQueues{
		Bytes: q.Bytes + other.Bytes, Waiting: q.Waiting + other.Waiting,
		Longest: max(q.Longest, other.Longest), Full: q.Full || other.Full,
	}
}

// queueShare is the limit that a tenant has for QueuedBytes in the whole cluster, with what the
// other nodes use of it.
type queueShare struct {
	Limit     int64
	Elsewhere QuotaQueues
	Reported  QuotaQueues // those of this node, as the others know them
	// Report gets the name of the tenant, if it has space, when this node has more than ReportAt.
	ReportAt int64
	Report   chan<- string
}

// queueCounts is the part of an Account for QueuedBytes, besides their sum.
type queueCounts struct {
	share   atomic.Pointer[queueShare] // nil unless the tenant's queues have a limit in the cluster
	waiting atomic.Int64
	full    atomic.Int32 // the number of the broker's own queues for which Queues.Full is true
	// longest rises with each queue, and falls only with SetLongest.
	longest    atomic.Int64
	borrowed   atomic.Int64
	turnedAway atomic.Uint64
}

// shareQueues sets a further limit for QueuedBytes. s may be nil.
func (a *Account) shareQueues(s *queueShare) { a.share.Store(s) }

// HasShare reports whether shareQueues has set a limit.
func (a *Account) HasShare() bool { return a.share.Load() != nil }

// Queues describes the queues on this node.
func (a *Account) Queues() QuotaQueues {
	clients, waiting := a.Used(QueuedBytes), a.waiting.Load()
	return QuotaQueues{
		Bytes: clients + waiting, Waiting: waiting,
		Longest: min(a.longest.Load(), clients), Full: a.full.Load() > 0,
	}
}

// Resize counts the change of a client's queue from one number of bytes to another.
func (a *Account) Resize(from, to int64) {
	a.Add(QueuedBytes, to-from)
	for at := a; at != nil; at = at.whole {
		for old := at.longest.Load(); to > old && !at.longest.CompareAndSwap(old, to); {
			old = at.longest.Load()
		}
	}
}

// SetLongest corrects the size of the longest queue, after the caller has looked at all of them.
func (a *Account) SetLongest(bytes int64) {
	a.longest.Store(bytes)
	a.touch()
}

// addWaiting counts bytes of the tenant in one of the system sessions.
func (a *Account) addWaiting(n int64) {
	a.waiting.Add(n)
	if s := a.share.Load(); s != nil {
		a.touch()
		a.reportGrowth(s)
	}
}

// addFull counts a queue for Queues.Full. n is 1 or -1.
func (a *Account) addFull(n int32) {
	a.full.Add(n)
	if s := a.share.Load(); s != nil {
		a.report(s)
	}
	a.touch()
}

func (a *Account) reportGrowth(s *queueShare) {
	if a.Used(QueuedBytes)+a.waiting.Load() > s.ReportAt {
		a.report(s)
	}
}

// ReportNow tells the other nodes about the queues of a tenant with a queueShare, before the next
// tick.
func (a *Account) ReportNow() {
	if s := a.share.Load(); s != nil {
		a.report(s)
	}
}

func (a *Account) report(s *queueShare) {
	select {
	case s.Report <- a.name:
	default:
	}
}

// Excess says by how much the queues of an account exceed their limit.
type Excess struct {
	Bytes int64 // not positive if there is room
	Limit int64
	// Longest is the size of the longest queue under that limit.
	Longest int64
}

// Excess returns what the queues would have too much with n more bytes.
func (a *Account) Excess(n int64) Excess {
	if limit := a.Limit(QueuedBytes); limit > 0 && a.Used(QueuedBytes)+n > limit {
		return Excess{
			Bytes: a.Used(QueuedBytes) + n - limit, Limit: limit, Longest: a.Queues().Longest,
		}
	}
	s := a.share.Load()
	if s == nil {
		return Excess{}
	}
	a.reportGrowth(s)
	q := a.Queues().Plus(s.Elsewhere)
	return Excess{q.Bytes + n - s.Limit, s.Limit, max(q.Longest, q.Waiting)}
}

// A small queue has at most smallLen messages, and the limit divided by smallShare.
const (
	smallLen   = 10
	smallShare = 8
)

// IsSmall reports whether a queue is too small to be the cause of reaching a limit.
func (s Size) IsSmall(limit int64) bool {
	return s.Len <= smallLen && int64(s.Bytes) <= limit/smallShare
}

// Denier returns the account whose limit keeps n more bytes from a client's queue of a size, which
// is a or the account of all together. It returns nil if the queue may have them. borrows then says
// that it needs Borrow for that.
//
// An account borrows no more than its limit. The short queues would otherwise have no bound while
// nothing can be dropped from the long ones.
func (a *Account) Denier(queue Size, n int64) (denier *Account, borrows bool) {
	grown := queue.Plus(Size{1, int(n)})
	for at := a; at != nil; at = at.whole {
		x := at.Excess(n)
		if x.Bytes <= 0 {
			continue
		}
		// Long queues of about the same length would only drop each other's messages in turn.
		isShorter := int64(grown.Bytes) <= x.Longest-x.Longest/8 || queue.Len == 0 && n <= x.Longest
		if !isShorter && !grown.IsSmall(x.Limit) || at.borrowed.Load()+n > x.Limit {
			return at, false
		}
		borrows = true
	}
	return nil, borrows
}

// isLimited reports whether the queues of the account count in any limit.
func (a *Account) isLimited() bool {
	return a != nil && (a.Limit(QueuedBytes) > 0 || a.HasShare() || a.whole.isLimited())
}

// Borrow records n bytes for which there is no space, and calls owes for each account that lacks
// it.
func (a *Account) Borrow(n int64, owes func(*Account)) {
	for at := a; at != nil; at = at.whole {
		if at.Excess(n).Bytes > 0 {
			at.borrowed.Add(n)
			owes(at)
		}
	}
}

// Debt returns how many bytes must be dropped from the longest queues. That is what the account has
// borrowed, as far as the queues still exceed the limit. So a lowered limit alone drops nothing.
func (a *Account) Debt() Excess {
	borrowed := a.borrowed.Load()
	x := a.Excess(0)
	x.Bytes = max(0, min(x.Bytes, borrowed))
	a.Repay(borrowed - x.Bytes)
	return x
}

// Repay records that n bytes were dropped. One goroutine at a time may call it and Debt.
func (a *Account) Repay(n int64) { a.borrowed.Add(-min(n, a.borrowed.Load())) }

// RefusesPublishers reports whether the tenant has so much waiting that it may publish no more.
func (a *Account) RefusesPublishers() bool {
	s := a.share.Load()
	return s != nil && s.refusesWith(a.Queues())
}

// KeepsPublishersWaiting is RefusesPublishers for those that were refused before. They go on only
// when the other nodes have been told of the free space too, since the publishers on the node with
// the queue would otherwise take all of it.
func (a *Account) KeepsPublishersWaiting() bool {
	s := a.share.Load()
	return s != nil && (s.refusesWith(a.Queues()) || s.refusesWith(s.Reported))
}

func (s *queueShare) refusesWith(here QuotaQueues) bool {
	q := here.Plus(s.Elsewhere)
	return q.Full || q.Bytes >= s.Limit && q.Waiting >= q.Longest
}

// IsFarOver reports whether the tenant has twice its limit waiting. Messages that cannot be
// refused, such as wills, are dropped then.
func (a *Account) IsFarOver() bool {
	s := a.share.Load()
	return s != nil && a.Queues().Plus(s.Elsewhere).Waiting/2 >= s.Limit
}

// TurnAway counts a message that was refused because of RefusesPublishers.
func (a *Account) TurnAway() {
	a.turnedAway.Add(1)
	a.touch()
}

// SharedUse returns the bytes of the tenant in the whole cluster, and the limit of its queueShare.
// Both are 0 without a queueShare.
func (a *Account) SharedUse() (bytes, limit int64) {
	s := a.share.Load()
	if s == nil {
		return 0, 0
	}
	return a.Queues().Plus(s.Elsewhere).Bytes, s.Limit
}
