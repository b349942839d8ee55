package wiring

import (
	"container/list"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
)

// service is a ServiceConfig with its state.
type service struct {
	ServiceConfig
	log      *slog.Logger
	declared bool // newServices has got it
	owned    bool // a call of Services.Run ends it; guarded by Services.mu

	inOrder, holding *list.Element // its places in the roster; guarded by roster.mu

	ctx      context.Context //nolint:containedctx // it may be cancelled before Start
	cancel   context.CancelFunc
	ready    chan struct{} // closed when it holds no clients any more
	setReady func()
	done     chan struct{} // closed when its goroutine has returned

	mu       sync.Mutex
	reported error     // by Run
	failure  error     // of the last Run; see recoveryTime
	began    time.Time // of the present Run; zero during a pause
	warning  syncx.Seldom
}

// recoveryTime is how long Run must last until its last failure is no problem any more.
const recoveryTime = 5 * time.Second

// supervise runs the service until it is done or has to end.
func (r *service) supervise(b *engine.Broker) {
	guard.Supervisor{
		FirstPause: 100 * time.Millisecond, LongestPause: recoveryTime, Failed: r.fail,
	}.Run(r.ctx, func() error {
		r.begin()
		err := r.run(b)
		if err == nil && r.ctx.Err() == nil {
			r.finish()
		}
		if errors.Is(b.Running(), errs.ErrClosed) {
			return nil
		}
		return err
	})
}

// run calls Run, or with Once does so whenever it is this node's turn.
func (r *service) run(b *engine.Broker) error {
	call := func(ctx context.Context) error {
		return guard.Call(r.log, func() error { return r.Run(ctx, r.report) })
	}
	if !r.Once {
		return call(r.ctx)
	}
	return whileLocked(r.ctx, b, r.Name, func(turn context.Context) error {
		err := callWhileServing(turn, b, func(ctx context.Context) error {
			defer r.report(nil)
			return call(ctx)
		})
		if err == nil {
			<-turn.Done() // otherwise the next node would do the same work
		}
		return err
	})
}

// callWhileServing calls fn with a context that ends when this node stops serving, and then again
// when the node serves again. It returns the result of the first call that was not interrupted, or
// nil when ctx or the broker has ended.
func callWhileServing(ctx context.Context, b *engine.Broker, fn func(context.Context) error,
) (err error) {
	for ctx.Err() == nil && b.AwaitServing(ctx) == nil {
		serving, cancel := b.WhileServing(ctx)
		if serving.Err() == nil {
			err = fn(serving)
		}
		interrupted := serving.Err() != nil
		cancel()
		if !interrupted {
			return err
		}
	}
	return nil
}

func (r *service) isReady() bool { return syncx.IsClosed(r.ready) }

func (r *service) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.began = time.Now()
	r.reported = nil
}

func (r *service) finish() {
	r.mu.Lock()
	r.failure = nil
	r.mu.Unlock()
	r.report(nil)
}

// fail records the error of a Run.
func (r *service) fail(err error, _ time.Duration) {
	r.warn("a service has failed and is started again", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = err
	r.began = time.Time{}
}

// report is the argument of ServiceConfig.Run.
func (r *service) report(err error) {
	r.mu.Lock()
	r.reported = err
	r.mu.Unlock()
	if err == nil {
		r.setReady()
	} else if !errors.Is(err, errs.ErrClosed) {
		r.warn("a service has a problem", err)
	}
}

// warn logs one error in a minute.
func (r *service) warn(message string, err error) {
	if r.warning.Due(time.Minute) {
		r.log.Warn(message, "error", err) //nolint:sloglint // both callers pass a constant
	}
}

// problem returns the rest of a sentence about the service, or "" if it is well.
func (r *service) problem() string {
	r.mu.Lock()
	reported, failure := r.reported, r.failure
	if !r.began.IsZero() && time.Since(r.began) >= recoveryTime {
		failure = nil
	}
	r.mu.Unlock()
	var parts []string
	if !r.isReady() {
		parts = append(parts, "makes clients wait until it is ready")
	}
	if failure != nil {
		parts = append(parts, "has failed and is started again: "+failure.Error())
	} else if reported != nil {
		parts = append(parts, "has a problem: "+reported.Error())
	}
	return strings.Join(parts, ", and ")
}
