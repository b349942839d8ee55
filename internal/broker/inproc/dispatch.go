package inproc

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A shoal.WithSubscription has one session in the whole cluster, and a Worker on each node. The
// node that has the session gives each message to a Worker, and acknowledges the message when the
// Handler there has returned nil. The other nodes store nothing. So a node that never comes back
// leaves no queue behind, and a new node helps with the backlog at once.
//
// Each call of a Handler gets a batch, which has one message unless the application has asked for
// more. One goroutine reads the messages, and forms the batches (lanes.go). Each batch then has a
// goroutine, which gives it to a node (dispatch_pool.go) until it is handled.

const (
	// handOverAfter is how often a message fails before a Worker that gets all messages is
	// replaced.
	handOverAfter = 3
	// leastOpen and openPerCall limit the batches that are being handled, or wait for another
	// attempt. The greater result applies.
	leastOpen   = 128
	openPerCall = 16
	// nodeInterval is how often a message that no Worker takes looks for one again.
	nodeInterval = 100 * time.Millisecond
	// remoteGrace is how long a node that stops waits for the Handlers of other nodes.
	remoteGrace = 10 * time.Second
)

// Dispatcher gives the messages of a Subscription to the Workers of all nodes.
type Dispatcher struct {
	Worker       *Worker // of this node
	Subscription *Subscription
	// Spread lets all Workers run at the same time. The messages then keep their order only
	// for each key, if the Worker has keys.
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
	opts := &d.Worker.opts
	r := &dispatchRun{
		Dispatcher: d, lanes: newLanes(opts, d.Spread), pool: newPool(d),
		ended: make(chan *batch, max(leastOpen, openPerCall*opts.Calls)),
	}
	return r.run(ctx, calls)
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

// dispatchRun is the state of one Run of a Dispatcher.
type dispatchRun struct {
	*Dispatcher
	pool    *pool
	ended   chan *batch  // has room for all open batches
	failing atomic.Int32 // counts the batches that were reported, and are not handled yet

	// These belong to the goroutine of run.
	lanes *lanes
	open  int // the batches that were taken, and not released
}

// run starts batches until ctx ends, and waits for them. calls is the context of the Handlers.
func (r *dispatchRun) run(ctx, calls context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		if err := r.awaitBatch(ctx); err != nil {
			return err
		}
		node := r.pool.acquire(ctx)
		if node == nil {
			return ctx.Err()
		}
		if err := r.fillLanes(); err != nil { // the wait for a node may have brought more messages
			return err
		}
		// A batch ends without being handled only after ctx. The next one with its key must not go.
		if err := r.Subscription.endedBy(ctx.Err()); err != nil {
			return err
		}
		b := r.lanes.take()
		r.open++
		wg.Go(func() {
			switch items := slices.DeleteFunc(b.items, r.Subscription.dropIfExpired); {
			case len(items) == 0:
				r.pool.release(node, nil, 0)
			case items[0].unwanted:
				r.passOn(ctx, calls, items)
				r.pool.release(node, nil, 0)
			default:
				r.deliver(ctx, calls, node, items)
			}
			r.ended <- b
		})
	}
}

// awaitBatch returns nil when the next batch is full, or has waited for long enough.
func (r *dispatchRun) awaitBatch(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := r.Subscription.awaitServing(ctx); err != nil {
			return err
		}
		if err := r.fillLanes(); err != nil {
			return err
		}
		var due <-chan time.Time
		wanted := 1
		if wait, ok := r.lanes.nextBatchIn(); ok && r.open < cap(r.ended) {
			if wait <= 0 {
				return nil
			}
			due = time.After(wait)
			wanted = r.lanes.lacking()
		}
		var arrived <-chan struct{}
		if r.lanes.hasRoom() {
			arrived = r.Subscription.signalAfter(wanted)
		}
		select {
		case b := <-r.ended:
			r.release(b)
		case <-arrived:
		case <-due:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// fillLanes releases the batches that have ended, and reads the messages that wait.
func (r *dispatchRun) fillLanes() error {
	for len(r.ended) > 0 {
		r.release(<-r.ended)
	}
	for r.lanes.hasRoom() {
		it, err := r.Subscription.poll()
		if it == nil {
			return err
		}
		it.unwanted = !r.Worker.wants(it)
		r.lanes.add(it)
	}
	return nil
}

func (r *dispatchRun) release(b *batch) {
	r.lanes.release(b)
	r.open--
}

// passOn offers each other node one message that was queued for the filters of another version. If
// no node takes it, it becomes a dead letter, because that version may never run again.
func (r *dispatchRun) passOn(ctx, calls context.Context, one []*Item) {
	for _, node := range r.nodes() {
		switch err := r.Worker.submitTo(calls, node, one); {
		case err == nil:
			r.Worker.acknowledge(one)
			return
		case isSetAside(err):
			r.Worker.setAside(one[0], r.Worker.reasonOf(err))
			return
		}
	}
	if ctx.Err() == nil && r.Worker.b.Serving() {
		r.Worker.setAside(one[0], "no filter of the subscription matches it any more")
	}
}
