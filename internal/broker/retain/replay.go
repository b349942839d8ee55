package retain

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Replays keeps the order in which a session gets the retained messages of its new
// subscriptions, and the messages that wait behind them. A replay is the sending of the retained
// messages for one subscription. The rules are:
//
//   - Replays take their turns in the order of the SUBSCRIBE packets.
//   - Only a few retained messages are unsent in the session's queue at a time. They do not count
//     against its limits.
//   - A message that arrives meanwhile is held until the replays before it have ended, since
//     programs take the first ordinary message for the end of the retained ones.
//   - A held message is a reserved entry of the queue, unless it has QoS 0 and was never queued. So
//     it is stored and counts against the limits, even if it expires meanwhile. It goes to the end
//     of the queue afterwards.
//
// Replays takes no lock and does no I/O. The engine finds the retained messages and sends them.

const (
	// ReplayAhead is how many retained messages may be unsent, and aheadBytes their cost, unless
	// there is only one.
	ReplayAhead = 32
	aheadBytes  = 256 << 10
	// maxHeldBytes limits the held entries of a stored session, because they cannot be paged out.
	maxHeldBytes = 16 << 20
)

// Replays has the replays of one session, which are of type R. The first one is in progress.
type Replays[R any] struct {
	list []place[R]
	wake chan struct{}
	// last is the number of the last retained message in the queue. count and bytes say how many
	// were put there since the client had got all earlier ones.
	last         uint64
	count, bytes int
	// heldQoS0 is the cost of the held messages that are not in the queue, and heldQueued that of
	// the others.
	heldQoS0, heldQueued int
}

type place[R any] struct {
	replay R
	held   []session.Entry // what has come after its SUBACK, and before the next replay was added
}

// Add adds a replay at the end, and returns the Replays. That is a new one if l is nil.
func (l *Replays[R]) Add(replay R) *Replays[R] {
	if l == nil {
		l = &Replays[R]{wake: make(chan struct{}, 1)}
	}
	l.list = append(l.list, place[R]{replay: replay})
	return l
}

// Prune removes the waiting replays that are not needed, if there are many more than subscriptions.
// Their held messages then wait for the replay before them. l may be nil.
func (l *Replays[R]) Prune(subscriptions int, isNeeded func(R) bool) {
	if l == nil || len(l.list) <= 2*subscriptions+ReplayAhead {
		return
	}
	stay := l.list[:1]
	for _, p := range l.list[1:] {
		if isNeeded(p.replay) {
			stay = append(stay, p)
		} else {
			before := &stay[len(stay)-1]
			before.held = append(before.held, p.held...)
		}
	}
	clear(l.list[len(stay):])
	l.list = stay
}

// Len returns the number of replays.
func (l *Replays[R]) Len() int { return len(l.list) }

// First returns the replay that is in progress.
func (l *Replays[R]) First() R { return l.list[0].replay }

// FirstHolds reports whether messages wait for the first replay alone.
func (l *Replays[R]) FirstHolds() bool { return len(l.list[0].held) > 0 }

// EndFirst removes the first replay, and reports whether there is another one.
func (l *Replays[R]) EndFirst() bool {
	l.list[0] = place[R]{}
	l.list = l.list[1:]
	return len(l.list) > 0
}

// Wake tells the sender that there may be space again, or that the client has left. l may be nil.
func (l *Replays[R]) Wake() {
	if l != nil {
		syncx.Notify(l.wake)
	}
}

// Woken returns a channel that has an element after Wake.
func (l *Replays[R]) Woken() <-chan struct{} { return l.wake }

// Push puts a retained message into the queue, unless too many are unsent there. most is usually
// Ahead.
func (l *Replays[R]) Push(q *session.Session, e *session.Entry, most int) bool {
	if l.AllSent(q) {
		l.count, l.bytes = 0, 0
	}
	cost := e.Msg.Cost()
	if l.count > 0 && (l.count >= most || l.bytes+cost > aheadBytes) {
		return false
	}
	l.count++
	l.bytes += cost
	l.last = q.PushUnlimited(*e)
	return true
}

// AllSent reports whether the queue has no unsent message of Push.
func (l *Replays[R]) AllSent(q *session.Session) bool {
	if l.count == 0 {
		return true
	}
	first := q.Unsent()
	return first == 0 || first > l.last
}

// HoldLast holds the entry that was just put into the queue. It reports whether more is held now
// than a stored session may keep in memory.
func (l *Replays[R]) HoldLast(q *session.Session) (tooMuch bool) {
	e, ok := q.ReserveLast()
	if !ok {
		return false
	}
	l.hold(e, &l.heldQueued)
	return l.heldQueued > maxHeldBytes
}

// HoldQoS0 holds a message that is not in the queue.
func (l *Replays[R]) HoldQoS0(e session.Entry) { l.hold(e, &l.heldQoS0) }

func (l *Replays[R]) hold(e session.Entry, sum *int) {
	last := &l.list[len(l.list)-1]
	last.held = append(last.held, e)
	*sum += e.Msg.Cost()
}

// HeldQoS0 returns the cost of the messages of HoldQoS0.
func (l *Replays[R]) HeldQoS0() int { return l.heldQoS0 }

// Held returns the cost of all held messages. l may be nil.
func (l *Replays[R]) Held() int {
	if l == nil {
		return 0
	}
	return l.heldQoS0 + l.heldQueued
}

// Release passes on the messages that have waited for the first n replays, in their order. Those of
// HoldLast go to the end of the queue, where isFresh decides their Fresh. The others go to send.
func (l *Replays[R]) Release(q *session.Session, n int, isFresh func(*session.Entry) bool,
	send func(*session.Entry),
) {
	released := make(map[string]bool)
	for i := range l.list[:n] {
		p := &l.list[i]
		for j := range p.held {
			e := &p.held[j]
			if e.Seq == 0 {
				l.heldQoS0 -= e.Msg.Cost()
				send(e)
				continue
			}
			if n < len(l.list) {
				released[e.Msg.TopicName] = true
			}
			l.heldQueued -= e.Msg.Cost()
			q.Requeue(e.Seq, isFresh(e))
		}
		p.held = nil
	}
	// Stores and backups have entries in the order of their numbers. So the later messages of these
	// topics need new numbers too, or they would come first there (guarantee 8).
	for _, p := range l.list[n:] {
		for j := range p.held {
			if e := &p.held[j]; released[e.Msg.TopicName] && q.IsReserved(e.Seq) {
				q.Requeue(e.Seq, isFresh(e))
				if again, ok := q.ReserveLast(); ok {
					*e = again
				}
			}
		}
	}
}

// DropQoS0 removes the messages of HoldQoS0 for which drop returns true. l may be nil.
func (l *Replays[R]) DropQoS0(drop func(*session.Entry) bool) {
	if l == nil {
		return
	}
	for i := range l.list {
		l.list[i].held = slices.DeleteFunc(l.list[i].held, func(e session.Entry) bool {
			if e.Seq != 0 || !drop(&e) {
				return false
			}
			l.heldQoS0 -= e.Msg.Cost()
			return true
		})
	}
}

// DropQueued removes the chosen entries of HoldLast from the queue, and calls dropped for each. l
// may be nil.
func (l *Replays[R]) DropQueued(q *session.Session, choose func(*session.Entry) bool,
	dropped func(*session.Entry),
) {
	if l == nil {
		return
	}
	for _, p := range l.list {
		for i := range p.held {
			if e := &p.held[i]; q.IsReserved(e.Seq) && choose(e) {
				q.RemoveReserved(e.Seq) // Release then passes over it
				dropped(e)
			}
		}
	}
}
