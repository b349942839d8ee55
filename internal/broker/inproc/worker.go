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
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Handler is the function of a shoal.WithSubscription.
type Handler func(context.Context, engine.Message, *Delivery) error

// Worker calls the Handler on this node, with one message after another. The messages come from the
// node that has the session; see dispatch.go.
type Worker struct {
	b       *engine.Broker
	name    string   // of the subscription
	filters []string // of this node's version of the subscription, without "$share/name/"
	handle  Handler
	jobs    chan job
	runs    atomic.Bool // Run has been called
	// keep makes a dead letter; see OnSetAside.
	keep func(*engine.Message, *Delivery, string)
	// refusedAt is when the Handler has last failed with Quota exceeded. Only Run uses it.
	refusedAt time.Time

	mu      sync.Mutex
	status  WorkerStatus
	warning syncx.Seldom
}

// WorkerStatus describes the calls of a Handler on one node.
type WorkerStatus struct {
	// Began is zero unless the Handler is running. Topic is that of its message.
	Began time.Time
	Topic string
	// Err is the result of the last call.
	Err      error
	FailedAt time.Time
	Failures uint64
}

// Running returns how long the present call has lasted, or 0 if there is none.
func (s *WorkerStatus) Running() time.Duration {
	if s.Began.IsZero() {
		return 0
	}
	return time.Since(s.Began)
}

// job is one call of a Handler.
type job struct {
	queued
	ctx    context.Context //nolint:containedctx // it is passed to another goroutine
	result chan error      // has room for the one result
}

// NewWorker returns a Worker. Without filters, it takes all messages.
func NewWorker(b *engine.Broker, name string, filters []string, handle Handler) *Worker {
	w := &Worker{b: b, name: name, handle: handle, jobs: make(chan job)}
	for _, f := range filters {
		if share, shared, _ := topics.ParseShare(f); shared {
			f = share.Filter
		}
		w.filters = append(w.filters, f)
	}
	if cl := b.Cluster(); cl != nil {
		cl.Handle(handleRequest+name, w.serve)
	}
	return w
}

// wants reports whether the filters of this node match a message. The session may have got it for
// those of another version of the program.
func (w *Worker) wants(m *engine.Message) bool {
	matches := func(filter string) bool { return topics.Match(filter, m.TopicName) }
	return w.filters == nil || slices.ContainsFunc(w.filters, matches)
}

// Run takes messages until ctx ends or Shutdown begins. It returns after the running Handler, whose
// context ends with ctx.
func (w *Worker) Run(ctx context.Context) {
	w.runs.Store(true)
	serving, cancel := w.b.WhileServing(ctx) // all calls share it, because it needs a goroutine
	defer func() { cancel() }()
	for ctx.Err() == nil && !w.isStopping() {
		select {
		case j := <-w.jobs:
			if serving.Err() != nil {
				serving, cancel = w.b.WhileServing(ctx) //nolint:fatcontext // it replaces the last one
			}
			j.result <- w.callWhile(serving, j)
		case <-w.b.Stopping():
		case <-ctx.Done():
		}
	}
}

// callWhile calls the Handler with a context that ends when this node stops serving. The cluster
// may then evict the node, and give the message to another one.
func (w *Worker) callWhile(serving context.Context, j job) error {
	if serving.Err() != nil || !w.b.Serving() { // the context may end a moment after the lease
		return errNoLease
	}
	ctx, cancel := context.WithCancel(j.ctx)
	defer cancel()
	defer context.AfterFunc(serving, cancel)()
	j.ctx = ctx
	err := w.call(j)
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

func (w *Worker) call(j job) error {
	if !w.refusedAt.IsZero() && time.Since(w.refusedAt) < assumeTime {
		defer w.b.AssumeHandler()()
	}
	w.mu.Lock()
	w.status.Began = time.Now()
	w.status.Topic = j.message.TopicName
	w.mu.Unlock()
	err := guard.Call(w.b.Logger(), func() error {
		return w.handle(w.b.ForHandler(j.ctx), j.message, j.delivery)
	})
	if err != nil && (j.ctx.Err() != nil || w.isStopping()) {
		w.record(nil) // the Handler was interrupted, which is not its fault
		return errUnavailable
	}
	if isSetAside(err) {
		w.record(nil)
		return err
	}
	if err != nil && errs.ReasonCodeOf(err, packets.Success) == packets.QuotaExceeded {
		w.refusedAt = time.Now()
	}
	if w.record(err) {
		w.b.Logger().Warn("the handler of a subscription has failed", "service", w.name, "error", err)
	}
	return err
}

// record notes the end of a call. It returns true for one error in a minute.
func (w *Worker) record(err error) (log bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status = WorkerStatus{Failures: w.status.Failures}
	if err == nil {
		return false
	}
	w.status.Err = err
	w.status.FailedAt = time.Now()
	w.status.Failures++
	return w.warning.Due(time.Minute)
}

// Status may be called at any time.
func (w *Worker) Status() WorkerStatus {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.status
}

// errUnavailable means that a node has not handled a message, although its Handler has not failed.
var errUnavailable = errors.New("the node takes no message now")

// errNoLease is errUnavailable because this node has stopped serving.
var errNoLease = fmt.Errorf("%w, because it does not serve", errUnavailable)

// busyWait is how long a message waits for a Worker. One that is busy has its message from an
// earlier connection of the session, and may hang.
const busyWait = time.Second

// submit gives Run a message, and returns the result of the Handler, or errUnavailable.
func (w *Worker) submit(ctx context.Context, q queued) error {
	if !w.wants(&q.message) {
		return errUnavailable
	}
	j := job{queued: q, ctx: ctx, result: make(chan error, 1)}
	select {
	case w.jobs <- j:
	case <-w.b.Stopping():
		return errUnavailable
	case <-time.After(busyWait):
		return errUnavailable
	}
	select {
	case err := <-j.result:
		return err
	case <-ctx.Done():
		return errUnavailable
	}
}
