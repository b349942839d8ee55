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
	listed  listedContext
	list    *Contexts
	values  context.Context
	waiter  Waiter
	expired atomic.Bool

	mu     sync.Mutex
	at     time.Time
	timer  *time.Timer
	waited time.Duration // in all
	waits  bool
}

// NewTimeout is WithDeadline for a Timeout. The caller must call Cancel.
func (l *Contexts) NewTimeout(values context.Context, at time.Time, w Waiter) *Timeout {
	ctx, cancel := context.WithCancel(context.Background())
	t := &Timeout{
		listed: listedContext{ctx: ctx, cancel: cancel}, list: l, values: values, waiter: w, at: at,
	}
	t.timer = time.AfterFunc(time.Until(at), t.expire)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.push(&t.listed)
	return t
}

func (t *Timeout) expire() {
	if t.listed.ctx.Err() == nil {
		t.expired.Store(true)
		t.listed.cancel()
	}
}

// Cancel ends the context, and frees its memory.
func (t *Timeout) Cancel() {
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
func (t *Timeout) Done() <-chan struct{} { return t.listed.ctx.Done() }

// Err implements context.Context.
func (t *Timeout) Err() error {
	err := t.listed.ctx.Err()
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
	return context.AfterFunc(t.listed.ctx, f)
}

// suspend returns false if the Timeout is over, or another goroutine has suspended it.
func (t *Timeout) suspend() bool {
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

// WaitInLine adds an element to places as soon as there is room, unless ctx ends first. If ctx is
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
