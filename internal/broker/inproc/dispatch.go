package inproc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A shoal.WithSubscription has one session in the whole cluster, and a Worker on each node. The
// node that has the session gives each message to a Worker, and acknowledges the message when the
// Handler there has returned nil. The other nodes store nothing. So a node that never comes back
// leaves no queue behind, and a new node helps with the backlog at once.

const (
	// handOverAfter is how often a message fails before a Worker that gets all messages is
	// replaced.
	handOverAfter = 3
	// maxSpread limits the messages that are being handled, or wait for another attempt.
	maxSpread = 128
	// nodeInterval is how often a message that no Worker takes looks for one again.
	nodeInterval = 100 * time.Millisecond
	// remoteGrace is how long a node that stops waits for the Handlers of other nodes.
	remoteGrace = 10 * time.Second
)

// Dispatcher gives the messages of a Subscription to the Workers of all nodes.
type Dispatcher struct {
	Worker       *Worker // of this node
	Subscription *Subscription
	// Spread lets all Workers run at the same time. Otherwise the messages keep their order.
	Spread bool
	// Report gets the errors of messages that wait for another attempt, and nil when none is left.
	Report func(error)
}

// Run dispatches messages until ctx ends, and then waits up to remoteGrace for the running
// Handlers. Their context ends at once with abort, or with the Subscription. ctx must end with
// both.
func (d *Dispatcher) Run(ctx, abort context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	calls, cancel := context.WithCancel(abort)
	defer cancel()
	wg.Go(func() {
		defer cancel()
		select {
		case <-ctx.Done():
		case <-calls.Done():
		}
		select {
		case <-d.Subscription.Ended():
		case <-time.After(remoteGrace):
		case <-calls.Done():
		}
	})
	if d.Spread {
		return d.spread(ctx, calls)
	}
	return d.inOrder(ctx, calls)
}

// nodes returns the sorted names of the nodes that can be given a message. It has at least one.
func (d *Dispatcher) nodes() []string {
	b := d.Worker.b
	names := []string{b.NodeName()}
	if cl := b.Cluster(); cl != nil {
		names = append(names, cl.OtherMembers()...)
		slices.Sort(names)
	}
	return names
}

func (d *Dispatcher) nodeAfter(node string) string {
	names := d.nodes()
	return names[(slices.Index(names, node)+1)%len(names)]
}

// next returns the next message that the Worker of this node wants.
func (d *Dispatcher) next(ctx, calls context.Context) (queued, error) {
	for ctx.Err() == nil {
		m, delivery, err := d.Subscription.Next(ctx)
		if err != nil || d.Worker.wants(&m) {
			return queued{m, delivery}, err
		}
		d.passOn(ctx, calls, queued{m, delivery})
	}
	return queued{}, ctx.Err()
}

// passOn offers each other node a message that was queued for the filters of another version. If no
// node takes it, it becomes a dead letter, because that version may never run again.
func (d *Dispatcher) passOn(ctx, calls context.Context, q queued) {
	for _, node := range d.nodes() {
		if d.Worker.submitTo(calls, node, q) == nil {
			q.delivery.Acknowledge()
			return
		}
	}
	if ctx.Err() == nil && d.Worker.b.Serving() {
		d.Worker.keep(&q.message, q.delivery, "no filter of the subscription matches it any more")
		q.delivery.Acknowledge()
	}
}

// inOrder gives all messages to one Worker, for as long as that one works. It begins on this node.
func (d *Dispatcher) inOrder(ctx, calls context.Context) error {
	node := d.Worker.b.NodeName()
	for ctx.Err() == nil {
		q, err := d.next(ctx, calls)
		if err != nil {
			return err
		}
		node = d.handleInOrder(ctx, calls, node, q)
	}
	return ctx.Err()
}

// handleInOrder returns the node that has handled a message, unless ctx ends first.
func (d *Dispatcher) handleInOrder(ctx, calls context.Context, node string, q queued) string {
	var pause time.Duration
	for failures := 0; ctx.Err() == nil; {
		switch err := d.Worker.submitTo(calls, node, q); {
		case err == nil:
			q.delivery.Acknowledge()
			if failures > 0 {
				d.Report(nil)
			}
			return node
		case errors.Is(err, errNoLease): // no other Worker can be given the message either
			syncx.Sleep(ctx, nodeInterval)
		case errors.Is(err, errUnavailable):
			node = d.nodeAfter(node)
			syncx.Sleep(ctx, nodeInterval)
		default:
			d.Report(fmt.Errorf("messages wait behind one on %.200q: %w", q.message.TopicName, err))
			failures++
			if failures >= handOverAfter {
				node = d.nodeAfter(node)
			}
			pause = guard.NextPause(pause)
			syncx.Sleep(ctx, pause)
		}
	}
	return node
}
