package mqtt

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/topics"
)

// A topic moves to another queue when its rule gets another priority, and at the upgrade from a
// release with only one queue. Its new messages must not pass those in its old queue. So the queues
// that have gained topics wait at a barrier, until all messages from before the change have
// crossed. All other queues go on.

// barrier is one change of the routes. It is a part of the record.
type barrier struct {
	At time.Time `json:"at"`
	// Held has the queues whose messages wait if they have arrived after At. The value is true for
	// a queue that did not exist before, and all of whose messages wait.
	Held map[string]bool `json:"held"`

	closed context.Context //nolint:containedctx // it ends when the barrier opens
	open   context.CancelFunc
}

func (b *barrier) isClosed() bool { return b.closed.Err() == nil }

// gainers returns barrier.Held for a change of the routes.
func gainers(before, after []routeRecord, former []string) map[string]bool {
	// hides reports whether one of the routes has taken all topics of a filter into a queue.
	hides := func(routes []routeRecord, r routeRecord) bool {
		return slices.ContainsFunc(routes, func(earlier routeRecord) bool {
			return earlier.Queue == r.Queue && topics.Covers(earlier.Filter, r.Filter)
		})
	}
	held := make(map[string]bool)
	for i, now := range after {
		for k, old := range before {
			if old.Queue == now.Queue || !topics.Overlap(old.Filter, now.Filter) ||
				hides(before[:k], now) || hides(after[:i], old) {
				continue
			}
			isSame := func(r routeRecord) bool { return r.Queue == now.Queue }
			held[now.Queue] = now.Queue != mainQueue && !slices.Contains(former, now.Queue) &&
				!slices.ContainsFunc(before, isSame)
		}
	}
	return held
}

// recordTimeout limits how long formerQueues delays the subscription, for which clients wait.
const recordTimeout = time.Second

// formerQueues returns the queues that no route uses any more, and that the bridge must drain by
// itself. The broker would deliver their messages before those of the main queue. That is right
// after one change, but not if an earlier barrier is still closed.
func (b *Bridge) formerQueues(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	r := newRecorder(ctx, b.cfg.Name)
	if _, err := r.load(ctx); err != nil || len(r.record.Barriers) == 0 {
		return nil // Run reads the record again, and reports the error
	}
	names := make(map[string]bool)
	for _, name := range r.record.Former {
		names[name] = true
	}
	for _, old := range r.record.Routes {
		names[old.Queue] = true
	}
	for i := range b.out.routes {
		delete(names, b.out.routes[i].queue())
	}
	delete(names, mainQueue)
	return slices.Sorted(maps.Keys(names))
}

// settledAge is the age from which a waiting message has surely arrived before the bridge started.
const settledAge = 50 * time.Millisecond

// compareWithRecord sets up the barriers when the bridge starts. queuesBefore are its queues as
// they were before it subscribed, if they were on this node.
func (c *crossing) compareWithRecord(r *record, exists bool, queuesBefore []shoal.BridgeQueue) {
	hasMessages := func(q shoal.BridgeQueue) bool { return q.Queued > 0 }
	hasOldMessages := func(q shoal.BridgeQueue) bool { return q.OldestAge > settledAge }
	hasBacklog := slices.ContainsFunc(queuesBefore, hasMessages) ||
		slices.ContainsFunc(c.h.Queues(), hasOldMessages)
	var routes, oneQueue []routeRecord
	for i := range c.b.out.routes {
		w := &c.b.out.routes[i]
		routes = append(routes, routeRecord{w.filter, w.queue()})
		oneQueue = append(oneQueue, routeRecord{w.filter, mainQueue})
	}
	if !exists {
		*r = record{Routes: oneQueue, Subscribes: true, ReleasesAll: hasBacklog}
	}
	if hasBacklog && (!exists || !slices.Equal(r.Routes, routes)) {
		held := gainers(r.Routes, routes, r.Former)
		r.Barriers = append(r.Barriers, &barrier{At: time.Now(), Held: held})
	}
	r.Routes = routes
	for _, b := range r.Barriers {
		b.closed, b.open = context.WithCancel(context.Background()) //nolint:fatcontext // not nested
	}
	c.barriers = slices.Clone(r.Barriers)
}

// barrierFor returns the first barrier that holds a message, or nil.
func (c *crossing) barrierFor(o *outgoing) *barrier {
	for _, b := range c.barriers {
		isNew, isHeld := b.Held[o.lane.queue]
		if isHeld && !o.isLoose && b.isClosed() && (isNew || o.m.Time().After(b.At)) {
			return b
		}
	}
	return nil
}

// waitAt stops a lane until a barrier opens. It returns the messages that the subscription has
// buffered meanwhile. They are taken at once, because their expiry intervals do not run there.
func (c *crossing) waitAt(ctx context.Context, b *barrier, l *lane) (behind []*outgoing, _ error) {
	c.uplink.mu.Lock()
	l.stopped = b
	c.uplink.mu.Unlock()
	for l.readAhead == 0 && b.isClosed() {
		switch o, err := c.take(b.closed, l); {
		case err != nil && b.isClosed():
			return nil, err
		case err != nil:
		case o.isLoose:
			c.add(o)
		default:
			behind = append(behind, o)
		}
	}
	_ = syncx.Await(ctx, b.closed.Done()) // its error is that of ctx
	return behind, ctx.Err()
}

// openBarriers opens each barrier when the messages from before it have crossed.
func (c *crossing) openBarriers(ctx context.Context) {
	defer func() { // one is still closed only if ctx has ended, and then no lane goes on
		for _, b := range c.barriers {
			b.open()
		}
	}()
	for _, b := range c.barriers {
		if len(b.Held) > 0 {
			c.h.Logger().Info("topics have moved to other queues; their new messages wait until " +
				"the earlier backlog has crossed")
		}
		isMoving := func(queue string) bool { return !c.uplink.isStopped(queue) }
		if !poll(ctx, func() bool { return !c.hasBacklog(b.At, isMoving) }) {
			return
		}
		b.open()
		c.recorder.update(func(r *record) {
			r.Barriers = r.Barriers[1:]
			r.ReleasesAll = false
		})
	}
}

// isStopped reports whether the lane of a queue has sent all that comes before a barrier. The main
// lane also has the messages of the queues that the bridge no longer uses.
func (u *uplink) isStopped(queue string) bool {
	l := u.laneOf(queue)
	u.mu.Lock()
	defer u.mu.Unlock()
	return l.stopped != nil && l.stopped.isClosed() && l.open == 0
}

func (u *uplink) laneOf(queue string) *lane {
	for _, l := range u.lanes {
		if l.queue == queue {
			return l
		}
	}
	return u.laneOf(mainQueue)
}

// hasBacklog reports whether one of the chosen queues has a message that arrived before a time.
func (c *crossing) hasBacklog(before time.Time, isChosen func(queue string) bool) bool {
	age := time.Since(before)
	return slices.ContainsFunc(c.h.Queues(), func(q shoal.BridgeQueue) bool {
		return q.Queued > 0 && q.OldestAge >= age && isChosen(q.Name)
	})
}

// poll calls isDone at growing intervals until it returns true. It returns false if ctx ends first.
func poll(ctx context.Context, isDone func() bool) bool {
	const first, longest = 5 * time.Millisecond, 500 * time.Millisecond
	for pause := first; !isDone(); pause = min(2*pause, longest) {
		if !syncx.Sleep(ctx, pause) {
			return false
		}
	}
	return true
}
