package engine

import (
	"context"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

// The application and the bridges wait for space in the same lines as clients (publish_hold.go),
// which would otherwise take all space that becomes free. Their message is not held: the calling
// goroutine waits, and tries again when the line calls it.
//
// Hooks and handlers do not wait. A hook would stop the reader of a client, whose acknowledgements
// may be what makes space, and a handler may be the consumer of the full queue.

// localRefusal says why a message of the application or of a bridge is refused.
type localRefusal struct {
	err      error
	drop     metrics.DropReason
	waitsFor limits.Cause    // zero unless the message may wait for space
	tenant   *limits.Account // nil unless it is the cause
}

// refuseLocal counts a refusal that the publisher is told of, and returns its error.
func (b *Broker) refuseLocal(m *Message, publisher string, r *localRefusal) error {
	var why limits.Cause
	switch r.waitsFor.Limit {
	case limits.CauseTenant:
		r.tenant.TurnAway()
		why = r.waitsFor
	case limits.CauseSystemQueue:
		why = r.waitsFor
	}
	b.drops.RefuseFor(why, m.dropped(publisher, r.drop))
	return r.err
}

// localWait is the wait for one message. The line uses refused and called, and the publishing
// goroutine everything else.
type localWait struct {
	b         *Broker
	publisher string
	mayWait   bool
	isInLine  bool
	timeout   <-chan time.Time
	place     backpressure.Place

	refused atomic.Pointer[refusedMessage]
	called  chan struct{}
}

// newLocalWait is called on the publishing goroutine, after the first refusal of a message.
func (b *Broker) newLocalWait(ctx context.Context, publisher string) *localWait {
	w := &localWait{
		b: b, publisher: publisher, mayWait: b.mayWaitInLine(ctx, publisher),
		timeout: time.After(pace.MaxWait(ctx)), called: make(chan struct{}, 1),
	}
	w.place.Publisher = w
	return w
}

// await returns nil when a refused message is worth another attempt, which ends with leave or with
// the next call of await. Otherwise it leaves the line, and returns the error for the publisher.
func (w *localWait) await(ctx context.Context, m *Message, r *localRefusal) error {
	b := w.b
	// Messages that are published for clients share a goroutine, which no tenant may hold up.
	delaysOthers := r.tenant != nil && limits.IsForClient(ctx)
	if !w.mayWait || m.QoS == 0 || r.waitsFor == (limits.Cause{}) || delaysOthers {
		w.leave()
		return b.refuseLocal(m, w.publisher, r)
	}
	refused := &refusedMessage{publisher: w.publisher, isPrepared: true, tenant: r.tenant}
	refused.from = b.sessions.Peek(w.publisher)
	refused.describe(new(publishOf(m)))
	w.refused.Store(refused)
	if w.isInLine {
		b.waiting.WaitAgain(&w.place, r.waitsFor)
	} else {
		b.waiting.StepIn(&w.place, w.publisher, r.waitsFor)
		w.isInLine = true
	}
	select {
	case <-w.called:
		return nil
	case <-b.life.Done():
		w.leave()
		return errs.ErrClosed
	case <-w.timeout:
	case <-ctx.Done():
	}
	b.waiting.StepOut(&w.place, w.publisher)
	w.isInLine = false
	return b.refuseLocal(m, w.publisher, r)
}

// leave leaves the line. w may be nil.
func (w *localWait) leave() {
	if w != nil && w.isInLine {
		w.b.waiting.Leave(&w.place)
		w.isInLine = false
	}
}

// Obstacle implements backpressure.Publisher.
func (w *localWait) Obstacle() (why limits.Cause, isBlocked bool) {
	return w.refused.Load().obstacle(w.b)
}

// Call implements backpressure.Publisher.
func (w *localWait) Call() { syncx.Notify(w.called) }

// mayWaitInLine reports whether the caller is neither a hook nor a handler.
func (b *Broker) mayWaitInLine(ctx context.Context, publisher string) bool {
	return pace.MaxWait(ctx) > 0 && !b.isByHandler(ctx, publisher) && !isInCallback()
}

// callers has the prefixes of the functions that call hooks and handlers.
var callers = []string{
	reflect.TypeFor[Conn]().PkgPath() + ".(*Conn).",
	reflect.TypeFor[guard.Hooks]().PkgPath() + ".(*Hooks).",
	path.Dir(reflect.TypeFor[Conn]().PkgPath()) + "/inproc.(*Worker).",
}

// isInCallback reports whether the broker has called a hook or a handler on this goroutine. An
// observer has no context that could say so, and a handler need not pass its own on. So it looks at
// the stack, which costs nothing until a message is refused.
func isInCallback() bool {
	const maxDepth = 256
	stack := make([]uintptr, maxDepth)
	frames := runtime.CallersFrames(stack[:runtime.Callers(2, stack)])
	for hasMore := true; hasMore; {
		var frame runtime.Frame
		frame, hasMore = frames.Next()
		isCaller := func(prefix string) bool { return strings.HasPrefix(frame.Function, prefix) }
		if slices.ContainsFunc(callers, isCaller) {
			return true
		}
	}
	return false
}
