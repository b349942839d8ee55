package inproc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Handler is the function of a shoal.WithSubscription. It gets at least one message, and must not
// change the Items.
type Handler func(context.Context, []*Item) error

// Worker calls the Handler on this node, as often at a time as its options allow. The messages come
// from the node that has the session; see dispatch.go.
type Worker struct {
	b       *engine.Broker
	name    string             // of the subscription
	filters filterlist.Matcher // of this node's version of the subscription, without groups
	opts    HandlerOptions
	handle  Handler
	jobs    chan *job
	runs    atomic.Bool // Run has been called
	// keep makes a dead letter; see OnSetAside.
	keep func(*engine.Message, *Delivery, string)

	mu      sync.Mutex
	running []runningCall // one for each goroutine of Run
	// abandoned counts the running calls for whose results nobody waits. No call starts meanwhile,
	// because it could have the same key, and would pass the abandoned call.
	abandoned int
	settled   syncx.Broadcast // when abandoned has fallen
	refusedAt time.Time       // when the Handler has last failed with Quota exceeded
	status    WorkerStatus    // without Began and Topic
	warning   syncx.Seldom
}

// runningCall is zero between two calls.
type runningCall struct {
	began time.Time
	topic string
}

// WorkerStatus describes the calls of a Handler on one node.
type WorkerStatus struct {
	// Began is zero unless the Handler is running. Began and Topic are of the oldest call.
	Began time.Time
	Topic string
	// Err is the result of the last call.
	Err      error
	FailedAt time.Time
	Failures uint64
}

// Running returns how long the oldest call has lasted, or 0 if there is none.
func (s *WorkerStatus) Running() time.Duration {
	if s.Began.IsZero() {
		return 0
	}
	return time.Since(s.Began)
}

// job is one call of a Handler.
type job struct {
	items  []*Item
	ctx    context.Context //nolint:containedctx // it is passed to another goroutine
	result chan error      // has room for the one result

	hasEnded, isAbandoned bool // guarded by Worker.mu
}

// NewWorker returns a Worker. Without filters, it takes all messages.
func NewWorker(b *engine.Broker, name string, filters []string, opts HandlerOptions,
	handle Handler,
) *Worker {
	w := &Worker{
		b: b, name: name, opts: opts, handle: handle, jobs: make(chan *job),
		running: make([]runningCall, opts.Calls),
		filters: filterlist.NewMatcher(WithoutGroups(filters)),
	}
	if cl := b.Cluster(); cl != nil {
		cl.Handle(handleRequest+name, w.serve)
		cl.Handle(batchRequest+name, w.serve)
	}
	return w
}

// WithoutGroups returns the filters without "$share/name/".
func WithoutGroups(filters []string) (plain []string) {
	for _, f := range filters {
		if share, shared, _ := topics.ParseShare(f); shared {
			f = share.Filter
		}
		plain = append(plain, f)
	}
	return plain
}

// wants reports whether the filters of this node match a message. The session may have got it for
// those of another version of the program.
func (w *Worker) wants(it *Item) bool {
	return w.filters.IsEmpty() || w.filters.Matches(it.Message.TopicName)
}

// Run takes messages until ctx ends or Shutdown starts. It returns after the running Handlers,
// whose contexts end with ctx.
func (w *Worker) Run(ctx context.Context) {
	w.runs.Store(true)
	serving := &servingContext{b: w.b}
	defer serving.end()
	var wg sync.WaitGroup
	defer wg.Wait()
	for slot := range w.opts.Calls {
		wg.Go(func() {
			for ctx.Err() == nil && !w.isStopping() {
				select {
				case j := <-w.jobs:
					w.finish(j, w.callWhile(serving.get(ctx), j, slot))
				case <-w.b.Stopping():
				case <-ctx.Done():
				}
			}
		})
	}
}

// servingContext has the present result of engine.Broker.WhileServing. All calls share that result,
// because it needs a goroutine.
type servingContext struct {
	b      *engine.Broker
	mu     sync.Mutex
	ctx    context.Context //nolint:containedctx // see above
	cancel context.CancelFunc
}

func (s *servingContext) get(parent context.Context) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil || s.ctx.Err() != nil {
		s.ctx, s.cancel = s.b.WhileServing(parent)
	}
	return s.ctx
}

// end is called after the last get.
func (s *servingContext) end() {
	if s.cancel != nil {
		s.cancel()
	}
}

// callWhile calls the Handler with a context that ends when this node stops serving. The cluster
// may then evict the node, and give the messages to another one.
func (w *Worker) callWhile(serving context.Context, j *job, slot int) error {
	if serving.Err() != nil || !w.b.Serving() { // the context may end a moment after the lease
		return errNoLease
	}
	if j.ctx.Err() != nil { // a later call may have the messages by now
		return errUnavailable
	}
	ctx, cancel := context.WithCancel(j.ctx)
	defer cancel()
	defer context.AfterFunc(serving, cancel)()
	err := w.call(ctx, j.items, slot)
	if errors.Is(err, errUnavailable) && serving.Err() != nil {
		return errNoLease
	}
	return err
}

func (w *Worker) isStopping() bool {
	select {
	case <-w.b.Stopping():
		return true
	default:
		return false
	}
}

// assumeTime is how long after a refusal the calls of a Handler get engine.Broker.AssumeHandler. It
// must be longer than a failing message needs to come back to this node.
const assumeTime = 5 * time.Minute

func (w *Worker) call(ctx context.Context, items []*Item, slot int) error {
	now := time.Now()
	w.mu.Lock()
	w.running[slot] = runningCall{now, items[0].Message.TopicName}
	wasRefused := !w.refusedAt.IsZero() && now.Sub(w.refusedAt) < assumeTime
	w.mu.Unlock()
	if wasRefused {
		defer w.b.AssumeHandler()()
	}
	for _, it := range items {
		it.Delivery.forgetParts()
	}
	err := guard.Call(w.b.Logger(), func() error { return w.handle(w.b.ForHandler(ctx), items) })
	if err != nil && (ctx.Err() != nil || w.isStopping()) {
		w.record(slot, nil) // the Handler was interrupted, which is not its fault
		return errUnavailable
	}
	if isSetAside(err) {
		w.record(slot, nil)
		return err
	}
	if w.record(slot, err) {
		w.b.Logger().Warn("the handler of a subscription has failed", "service", w.name, "error", err)
	}
	return err
}

// record notes the end of a call. It returns true for one error in a minute.
func (w *Worker) record(slot int, err error) (log bool) {
	isRefusal := err != nil && errs.ReasonCodeOf(err, packets.Success) == packets.QuotaExceeded
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running[slot] = runningCall{}
	w.status = WorkerStatus{Failures: w.status.Failures}
	if err == nil {
		return false
	}
	w.status.Err = err
	w.status.FailedAt = time.Now()
	w.status.Failures++
	if isRefusal {
		w.refusedAt = w.status.FailedAt
	}
	return w.warning.Due(time.Minute)
}

// Status may be called at any time.
func (w *Worker) Status() WorkerStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	st := w.status
	for _, c := range w.running {
		if !c.began.IsZero() && (st.Began.IsZero() || c.began.Before(st.Began)) {
			st.Began, st.Topic = c.began, c.topic
		}
	}
	return st
}

// errUnavailable means that a node has not handled a message, although its Handler has not failed.
var errUnavailable = errors.New("the node takes no message now")

// errNoLease is errUnavailable because this node has stopped serving.
var errNoLease = fmt.Errorf("%w, because it does not serve", errUnavailable)

// busyWait is how long a message waits for a Worker. One that is busy has its message from an
// earlier connection of the session, and may hang.
const busyWait = time.Second

// submit gives Run a batch, and returns the result of the Handler, or errUnavailable. A batch from
// a node with another version of the program may be larger than this Handler allows.
func (w *Worker) submit(ctx context.Context, items []*Item) error {
	isUnwanted := func(it *Item) bool { return !w.wants(it) }
	if len(items) > w.opts.BatchSize || slices.ContainsFunc(items, isUnwanted) {
		return errUnavailable
	}
	j := &job{items: items, ctx: ctx, result: make(chan error, 1)}
	if !w.start(j) {
		return errUnavailable
	}
	select {
	case err := <-j.result:
		return err
	case <-ctx.Done():
		w.abandon(j)
		return errUnavailable
	}
}

// start reports whether Run has taken a job within busyWait.
func (w *Worker) start(j *job) bool {
	timeout := time.After(busyWait)
	for {
		jobs := w.jobs
		var settled <-chan struct{}
		w.mu.Lock()
		if w.abandoned > 0 {
			jobs, settled = nil, w.settled.Next()
		}
		w.mu.Unlock()
		select {
		case jobs <- j:
			return true
		case <-settled:
		case <-w.b.Stopping():
			return false
		case <-timeout:
			return false
		}
	}
}

func (w *Worker) abandon(j *job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !j.hasEnded {
		j.isAbandoned = true
		w.abandoned++
	}
}

func (w *Worker) finish(j *job, result error) {
	w.mu.Lock()
	j.hasEnded = true
	if j.isAbandoned {
		w.abandoned--
		w.settled.WakeAll()
	}
	w.mu.Unlock()
	j.result <- result
}
