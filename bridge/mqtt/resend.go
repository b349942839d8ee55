package mqtt

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A broker that has lost the bridge's session has probably lost its retained messages too, so the
// bridge sends them again. It leaves out those that cross anyway meanwhile, and sends the others
// behind the backlog of their queue. So no value of a topic arrives after a newer one.

var errSessionLost = errors.New("the other broker has lost the session of the bridge, and gets " +
	"the retained messages again")

const (
	// resendWindow is how many of these messages are on their way at a time.
	resendWindow = 256
	// quietTime without a retained message shows that the other broker has sent all that it has.
	quietTime = 3 * time.Second
)

// resendRetained sends the retained messages again after each loss of the session, until ctx ends.
func (c *crossing) resendRetained(ctx context.Context) {
	for syncx.Await(ctx, c.sessionLost) == nil {
		c.problems.Set(partSession, errSessionLost)
		c.h.Logger().Warn("the other broker has lost the session of the bridge; messages that " +
			"waited there are lost, and the retained messages are sent again")
		for c.resendAll(ctx) != nil { // this node does not serve at present
			if !syncx.Sleep(ctx, time.Second) {
				return
			}
		}
		c.recorder.update(func(r *record) { r.Resends = len(c.sessionLost) > 0 })
		c.problems.Clear(partSession)
	}
}

func (c *crossing) resendAll(ctx context.Context) error {
	lost := time.Now()
	c.uplink.setPassed(make(map[string]bool))
	defer c.uplink.setPassed(nil)
	if c.b.crossesBothWays() {
		c.awaitTheirRetained(ctx)
	}
	window := make(chan struct{}, resendWindow)
	for _, l := range c.uplink.lanes {
		isOfLane := func(queue string) bool { return c.uplink.laneOf(queue) == l }
		if !poll(ctx, func() bool { return !c.hasBacklog(lost, isOfLane) }) {
			return ctx.Err()
		}
		for i := range c.b.out.routes {
			if way := &c.b.out.routes[i]; way.queue() == l.queue {
				if err := c.resendRoute(ctx, way, l, lost, window); err != nil {
					return err
				}
			}
		}
	}
	poll(ctx, func() bool { return len(window) == 0 })
	return ctx.Err()
}

// awaitTheirRetained waits until the other broker has answered the bridge's subscriptions with the
// retained messages that it still has. They replace those of this broker, and do not go back.
func (c *crossing) awaitTheirRetained(ctx context.Context) {
	if !poll(ctx, c.isSubscribed.Load) {
		return
	}
	c.retainedAt.Store(time.Now().UnixNano())
	ctx, cancel := context.WithTimeout(ctx, longestBacklog)
	defer cancel()
	poll(ctx, func() bool { return time.Since(time.Unix(0, c.retainedAt.Load())) >= quietTime })
}

// resendRoute sends the retained messages of a route that have arrived before a time.
func (c *crossing) resendRoute(ctx context.Context, way *route, l *lane, before time.Time,
	window chan struct{},
) error {
	retained, err := c.h.Retained(way.filter)
	if err != nil {
		return err
	}
	done := func() { <-window }
	for i := range retained {
		o := &outgoing{c: c, lane: l, m: retained[i], done: done}
		retained[i] = shoal.Message{}
		if _, first := c.b.out.find(o.m.TopicName); first != way ||
			o.m.Publisher == c.h.ClientID() || o.m.Time().After(before) || !c.prepare(o) {
			continue
		}
		o.isLoose = false
		select {
		case window <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		if !c.uplink.addUnlessPassed(o) {
			done()
		}
	}
	return nil
}

func (u *uplink) setPassed(topics map[string]bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.passed = topics
}

// addUnlessPassed reports whether it has added the message.
func (u *uplink) addUnlessPassed(o *outgoing) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.passed[o.m.TopicName] {
		return false
	}
	u.push(o)
	return true
}
