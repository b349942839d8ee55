package mqtt

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/client"
)

// Each queue of the bridge has a goroutine that moves its messages into a lane (outbound.go). The
// client's writer takes them from the lanes, one at a time and only when the connection has
// capacity, so a message waits for little else than the bytes in flight.
//
// The lanes share the link by start-time fair queueing. Each has a clock that advances with the
// bytes that it sends, times the cost of its priority, and the lane with the earliest clock goes
// next. A lane that was idle saves up no credit.

// costs lets urgent, normal and bulk lanes share a busy link as 16 to 4 to 1.
var costs = map[Priority]int64{Urgent: 1, Normal: 4, Bulk: 16}

const (
	// A ring buffer or a queue with LatestOnly cannot discard what the bridge has taken from it. So
	// its lane holds only so many bytes, and takes none while there is no connection.
	ringReadAhead   = 32 << 10
	latestReadAhead = 2 << 10

	// QoS 0 messages that no queue keeps have limits of their own. The first is for all of them,
	// and the second lets the last retained message of each topic wait beyond that.
	maxLoose         = 4 << 20
	maxLooseRetained = 64 << 20
)

// lane has the messages of one queue that the bridge has taken and not sent. All fields but the
// first four are guarded by uplink.mu.
type lane struct {
	queue     string
	sub       *shoal.Subscription
	cost      int64
	readAhead int // in bytes; 0 if the subscription limits it

	retries []*outgoing // go first; see busy.go
	waiting list.List   // of *outgoing
	bytes   int         // of waiting
	open    int         // the messages that were added and have not ended
	clock   int64
	stopped *barrier // at which its goroutine has last waited, or nil
}

func newLane(p *queuePlan, sub *shoal.Subscription) *lane {
	l := &lane{queue: p.Queue, sub: sub, cost: costs[p.priority]}
	if p.LatestOnly {
		l.readAhead = latestReadAhead
	} else if p.RingBytes > 0 || p.RingAge > 0 {
		l.readAhead = ringReadAhead
	}
	return l
}

// uplink decides which message goes to the other broker next. Its lock follows that of the client.
type uplink struct {
	lanes []*lane // by falling priority
	wake  func()  // of the client's writer

	mu      sync.Mutex
	changed syncx.Broadcast // for those who wait for a lane, or for a connection
	online  context.Context //nolint:containedctx // ends with the connection; nil without one
	clock   int64           // of the lane that has sent last, before that
	number  uint64          // of the last message that was added

	// looseBytes is the size of the waiting messages that no queue keeps, and looseRetained has the
	// last such retained message of each topic, until it has ended.
	looseBytes    int
	looseRetained map[string]*outgoing
	// passed has the topics of the retained messages that were added while all are sent again; see
	// resend.go. It is nil at other times.
	passed map[string]bool

	busy
}

// add puts a message into its lane. It returns the message that is dropped instead, or nil.
func (u *uplink) add(o *outgoing) (dropped *outgoing) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if o.m.Retain && u.passed != nil {
		u.passed[o.m.TopicName] = true
	}
	isShort := u.online == nil || u.looseBytes > maxLoose
	if o.m.Retain {
		if older := u.looseRetained[o.m.TopicName]; older != nil && older.place != nil && isShort {
			u.remove(older)
			dropped = older
		}
		delete(u.looseRetained, o.m.TopicName)
	}
	if o.isLoose && isShort && dropped == nil &&
		(!o.m.Retain || u.looseBytes+o.size > memory.Buffer(maxLooseRetained)) {
		o.lane.open++ // until it has ended
		return o
	}
	if o.isLoose && o.m.Retain {
		u.looseRetained[o.m.TopicName] = o
	}
	u.push(o)
	return dropped
}

// push appends a message to its lane. The caller holds u.mu.
func (u *uplink) push(o *outgoing) {
	l := o.lane
	u.number++
	o.number = u.number
	o.place = l.waiting.PushBack(o)
	l.bytes += o.size
	l.open++
	if o.isLoose {
		u.looseBytes += o.size
	}
	if l.waiting.Len() == 1 { // otherwise the writer comes back by itself
		u.wake()
	}
}

// remove takes a message out of lane.waiting. The caller holds u.mu.
func (u *uplink) remove(o *outgoing) {
	l := o.lane
	l.waiting.Remove(o.place)
	o.place = nil
	if l.bytes >= l.readAhead && l.bytes-o.size < l.readAhead {
		u.changed.WakeAll()
	}
	l.bytes -= o.size
	if o.isLoose {
		u.looseBytes -= o.size
	}
}

// ended is called once for each message that add has got. The caller holds u.mu.
func (u *uplink) ended(o *outgoing) {
	o.lane.open--
	if o.isLoose && u.looseRetained[o.m.TopicName] == o {
		delete(u.looseRetained, o.m.TopicName)
	}
}

// next implements client.Config.Next.
func (u *uplink) next(isFull bool) *client.Publication {
	u.mu.Lock()
	defer u.mu.Unlock()
	for {
		l := u.nextLane()
		if l == nil || isFull && l.cost != costs[Urgent] {
			return nil
		}
		if o := u.takeFrom(l); o != nil {
			u.clock = max(l.clock, u.clock)
			l.clock = u.clock + int64(o.size)*l.cost
			return &o.Publication
		}
	}
}

// nextLane returns the lane whose turn it is, or nil if no message waits.
func (u *uplink) nextLane() (best *lane) {
	for _, l := range u.lanes {
		if l.waiting.Len()+len(l.retries) == 0 {
			continue
		}
		if best == nil || max(l.clock, u.clock) < max(best.clock, u.clock) {
			best = l
		}
	}
	return best
}

// takeFrom returns the first message of a lane, or nil if that must wait for its topic.
func (u *uplink) takeFrom(l *lane) *outgoing {
	if len(l.retries) > 0 {
		o := l.retries[0]
		l.retries[0] = nil
		l.retries = l.retries[1:]
		return o
	}
	o, _ := l.waiting.Front().Value.(*outgoing)
	u.remove(o)
	if s := u.stalls[o.TopicName]; s != nil && !o.isLoose {
		s.held = append(s.held, o)
		return nil
	}
	return o
}

// connect is called when the other broker has accepted a connection, with which ctx ends.
func (u *uplink) connect(ctx context.Context) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.online = ctx
	u.changed.WakeAll()
}

// disconnect is called after each attempt to connect. It returns the messages that are dropped.
func (u *uplink) disconnect() (dropped []*outgoing) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.online == nil {
		return nil
	}
	u.online = nil
	for _, l := range u.lanes {
		for e := l.waiting.Front(); e != nil; {
			o, _ := e.Value.(*outgoing)
			e = e.Next()
			if o.isLoose && !o.m.Retain {
				u.remove(o)
				dropped = append(dropped, o)
			}
		}
	}
	return dropped
}

// awaitSpace waits until a lane may take a message from its queue. It returns the context with
// which the lane waits for one.
func (u *uplink) awaitSpace(ctx context.Context, l *lane) (context.Context, error) {
	if l.readAhead == 0 {
		return ctx, nil
	}
	var online context.Context
	err := u.changed.Until(ctx, &u.mu, func() bool {
		online = u.online //nolint:fatcontext // it is not derived
		return online != nil && online.Err() == nil && l.bytes < l.readAhead
	})
	return online, err
}

// hasLooseBefore reports whether a retained message that no queue keeps, and that has arrived
// before a time, has not reached the other broker yet.
func (u *uplink) hasLooseBefore(t time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, o := range u.looseRetained {
		if !o.m.Time().After(t) {
			return true
		}
	}
	return false
}
