package syncx

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A client that connects has a time limit, and may have to wait in line for a processor. If that
// wait counted, all clients at the end of a long line would time out, and repeat the work that was
// done for them. So whoever has such a line calls WaitInLine, which suspends the limit.

// MaxTimeInLine is how long a Timeout may be suspended in all.
const MaxTimeInLine = 2 * time.Minute

// Waiter is who waits within a Timeout.
type Waiter interface {
	// HasWaited is called after each wait in line, but not after Timeout.Cancel has returned. If
	// it returns false, nobody wants the result any more, and the Timeout is cancelled.
	HasWaited(waited time.Duration, newDeadline time.Time) bool
}

// Timeout is a context with a time limit that WaitInLine suspends. So unlike with other contexts,
// the result of its method Deadline may grow.
type Timeout struct {
	list    *Contexts
	values  context.Context
	waiter  Waiter
	expired atomic.Bool
	// started guards the creation of listed and timer. Most clients never wait, and need neither.
	started sync.Once
	listed  listedContext
	isUsed  atomic.Bool // start or Cancel was called

	mu     sync.Mutex
	at     time.Time
	timer  *time.Timer
	waited time.Duration // in all
	waits  bool
}

// NewTimeout is WithDeadline for a Timeout. The caller must call Cancel.
func (l *Contexts) NewTimeout(values context.Context, at time.Time, w Waiter) *Timeout {
	return &Timeout{list: l, values: values, waiter: w, at: at}
}

// start returns the context that ends with the Timeout.
func (t *Timeout) start() context.Context {
	t.started.Do(func() {
		t.isUsed.Store(true)
		ctx, cancel := context.WithCancel(context.Background())
		t.listed = listedContext{ctx: ctx, cancel: cancel}
		t.list.add(&t.listed)
		left := time.Until(t.at)
		if left <= 0 {
			t.expire()
		}
		t.timer = time.AfterFunc(left, t.expire)
	})
	return t.listed.ctx
}

var cancelled = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

func (t *Timeout) expire() {
	if t.listed.ctx.Err() == nil {
		t.expired.Store(true)
		t.listed.cancel()
	}
}

// Cancel ends the context, and frees its memory.
func (t *Timeout) Cancel() {
	t.isUsed.Store(true)
	t.started.Do(func() { t.listed = listedContext{ctx: cancelled} })
	if t.timer == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer.Stop()
	t.list.remove(&t.listed)
}

// Deadline implements context.Context.
func (t *Timeout) Deadline() (_ time.Time, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.at, true
}

// Done implements context.Context.
func (t *Timeout) Done() <-chan struct{} { return t.start().Done() }

// Err implements context.Context.
func (t *Timeout) Err() error {
	if !t.isUsed.Load() && !t.list.IsOver() {
		if at, _ := t.Deadline(); time.Until(at) > 0 {
			return nil
		}
	}
	err := t.start().Err()
	if err != nil && t.expired.Load() {
		return context.DeadlineExceeded
	}
	return err
}

type timeoutKey struct{}

// Value implements context.Context.
func (t *Timeout) Value(key any) any {
	if key == (timeoutKey{}) {
		return t
	}
	return t.values.Value(key)
}

// AfterFunc lets package context derive contexts from t without a goroutine.
func (t *Timeout) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(t.start(), f)
}

// suspend returns false if the Timeout is over, or another goroutine has suspended it.
func (t *Timeout) suspend() bool {
	if t.start().Err() != nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waits || !t.timer.Stop() {
		return false
	}
	t.waits = true
	t.timer.Reset(max(time.Until(t.at), MaxTimeInLine-t.waited))
	return true
}

// resume undoes suspend, which was called at a time.
func (t *Timeout) resume(suspendedAt time.Time) {
	waited := time.Since(suspendedAt)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waits = false
	if !t.timer.Stop() {
		return
	}
	t.waited += waited
	t.at = t.at.Add(waited)
	t.timer.Reset(time.Until(t.at))
	if !t.waiter.HasWaited(waited, t.at) {
		t.listed.cancel()
	}
}

// WaitInLine adds an element to places as soon as there is space, unless ctx ends first. If ctx is
// derived from a Timeout, the wait does not count against that.
func WaitInLine(ctx context.Context, places chan struct{}) error {
	select {
	case places <- struct{}{}:
	default:
		if !waitSuspended(ctx, places) {
			return context.Cause(ctx)
		}
	}
	if ctx.Err() != nil {
		<-places
		return context.Cause(ctx)
	}
	return nil
}

func waitSuspended(ctx context.Context, places chan struct{}) (entered bool) {
	if t, ok := ctx.Value(timeoutKey{}).(*Timeout); ok && t.suspend() {
		defer t.resume(time.Now())
	}
	select {
	case places <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
