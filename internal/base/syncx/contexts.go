package syncx

import (
	"context"
	"sync"
	"time"
)

// Contexts has contexts that end together. Unlike a parent context, it allocates nothing until
// one is needed. The zero value is ready for use. The argument values is a context that
// never ends.
type Contexts struct {
	mu    sync.Mutex
	first *listedContext
	over  bool
}

type listedContext struct {
	ctx     context.Context
	cancel  context.CancelFunc
	next    *listedContext
	lasting bool // it has no deadline, and is never removed
}

// Lasting returns the context without a deadline.
func (l *Contexts) Lasting(values context.Context) context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	for x := l.first; x != nil; x = x.next {
		if x.lasting {
			return x.ctx
		}
	}
	x := &listedContext{lasting: true}
	x.ctx, x.cancel = context.WithCancel(values)
	l.push(x)
	return x.ctx
}

// WithDeadline returns a new context. After cancel, l keeps no memory for it.
func (l *Contexts) WithDeadline(values context.Context, deadline time.Time,
) (_ context.Context, cancel func()) {
	x := new(listedContext)
	x.ctx, x.cancel = context.WithDeadline(values, deadline)
	l.add(x)
	return x.ctx, func() { l.remove(x) }
}

func (l *Contexts) add(x *listedContext) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.push(x)
}

func (l *Contexts) push(x *listedContext) {
	l.first, x.next = x, l.first
	if l.over {
		x.cancel()
	}
}

// remove ends a context and forgets it.
func (l *Contexts) remove(x *listedContext) {
	x.cancel()
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := &l.first; *at != nil; at = &(*at).next {
		if *at == x {
			*at = x.next
			return
		}
	}
}

// IsOver reports whether End was called.
func (l *Contexts) IsOver() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.over
}

// End ends all contexts, including those that are created later.
func (l *Contexts) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	for x := l.first; x != nil; x = x.next {
		x.cancel()
	}
}
