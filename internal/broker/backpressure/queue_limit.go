package backpressure

import (
	"math"

	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Fill describes a queue at one moment.
type Fill struct {
	Size        limits.Size
	Most        limits.Size // the limits of its session, with what may overflow to the store
	QueuedBytes int         // the limit without that
}

func (f Fill) headroom() int { return max(f.QueuedBytes, limits.MinHeadroom) }

// FitsHeadroom reports whether the limit and the headroom together have space for more bytes.
func (f Fill) FitsHeadroom(bytes int) bool {
	return f.Size.Bytes+bytes <= plusCapped(f.Most.Bytes, f.headroom())
}

// plusCapped adds to a limit, and leaves package session space to multiply the result.
func plusCapped(limit, more int) int { return limit + max(0, min(more, math.MaxInt/4-limit)) }

// Change says what the publishers of a queue must learn.
type Change byte

// The values of Change.
const (
	Unchanged      Change = iota
	Filled                // the queue begins to refuse
	Drained               // it has room again
	ReserveChanged        // it still refuses, and has used or regained its reserve
)

// Limit is the state of a queue that may refuse messages.
type Limit struct {
	// limits are those that the queue applies. They are higher than those of the session by what
	// must not be dropped.
	limits     core.Limits
	full       bool
	hasReserve bool
}

// Room says which messages the queue takes. l is nil for a queue that never refuses.
func (l *Limit) Room() Space {
	switch {
	case !l.IsFull():
		return HasSpace
	case l.hasReserve:
		return OnlyReserve
	}
	return NoSpace
}

// IsFull reports whether the queue refuses messages. l may be nil.
func (l *Limit) IsFull() bool { return l != nil && l.full }

// Admit ends the refusals.
func (l *Limit) Admit() Change { return l.setFull(false) }

func (l *Limit) setFull(full bool) Change {
	was := l.full
	l.full = full
	switch {
	case full == was:
		return Unchanged
	case full:
		return Filled
	}
	return Drained
}

func (l *Limit) follow(session *core.Limits) *core.Limits {
	l.limits = *session
	l.limits.Overflow = core.Overflow{} // Fill.Most includes it
	return &l.limits
}

// refuseAt makes the queue refuse from a size on. Without mayRefuse, the queue drops when it has
// used its headroom above that size.
func (l *Limit) refuseAt(room limits.Size, f Fill, mayRefuse bool) Change {
	l.limits.QueuedMessages = plusCapped(room.Len, math.MaxInt)
	l.limits.QueuedBytes = plusCapped(room.Bytes, math.MaxInt)
	if !mayRefuse {
		l.limits.QueuedBytes = plusCapped(room.Bytes, f.headroom())
	}
	hadReserve := l.hasReserve
	l.hasReserve = f.Size.Bytes < plusCapped(room.Bytes, f.headroom()/2)
	if l.full { // publishers would otherwise be refused and admitted with each message
		room = room.Minus(limits.Size{Len: room.Len / 10, Bytes: room.Bytes / 10})
	}
	change := l.setFull(mayRefuse && f.Size.Reaches(room))
	if change == Unchanged && l.full && l.hasReserve != hadReserve {
		return ReserveChanged
	}
	return change
}

// ProtectedLimit is the state of the queue of a client that refuses its publishers when it is full.
type ProtectedLimit struct {
	Limit
	shortOfMemory bool
}

// Review takes the limits of the session, and returns those for its queue. Resize changes them.
func (p *ProtectedLimit) Review(session *core.Limits) *core.Limits { return p.follow(session) }

// SetShortOfMemory says whether the queue holds too much of the memory. It counts as full then.
func (p *ProtectedLimit) SetShortOfMemory(short bool) { p.shortOfMemory = short }

// IsShortOfMemory returns the argument of SetShortOfMemory.
func (p *ProtectedLimit) IsShortOfMemory() bool { return p.shortOfMemory }

// FullAt returns the size at which the queue is full.
func (p *ProtectedLimit) FullAt(f Fill) limits.Size {
	if p.shortOfMemory {
		f.Most.Len = 1
	}
	return f.Most
}

// Resize draws the conclusions from the size of the queue.
func (p *ProtectedLimit) Resize(f Fill) Change { return p.refuseAt(p.FullAt(f), f, true) }
