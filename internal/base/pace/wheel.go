package pace

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// step is the accuracy of a Wheel.
const step = time.Millisecond

// Wheel delays values, each by its own duration of at most MaxDelay. Create one with NewWheel.
type Wheel[T any] struct {
	began time.Time
	wake  chan struct{}

	mu    sync.Mutex
	slots [MaxDelay/step + 2][]T
	done  int64 // the last step that is complete
	held  int
	over  bool
}

// NewWheel returns an empty Wheel.
func NewWheel[T any]() *Wheel[T] {
	return &Wheel[T]{began: time.Now(), wake: make(chan struct{}, 1)}
}

// Hold passes v to the function of Run after d. It returns false if Run has ended.
func (w *Wheel[T]) Hold(v T, d time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.over {
		return false
	}
	now := int64(time.Since(w.began) / step)
	if w.held == 0 {
		w.done = now
		syncx.Notify(w.wake)
	}
	due := now + int64(max(step, min(d, MaxDelay))/step)
	due = min(max(due, w.done+1), w.done+int64(len(w.slots))-1)
	slot := &w.slots[due%int64(len(w.slots))]
	*slot = append(*slot, v)
	w.held++
	return true
}

// Held returns the number of values that are delayed.
func (w *Wheel[T]) Held() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.held
}

// Run calls fn with the values whose time has come, in order, until ctx ends. Then it calls fn with
// all remaining values.
func (w *Wheel[T]) Run(ctx context.Context, fn func(T)) {
	tick := time.NewTimer(0)
	defer tick.Stop()
	for ctx.Err() == nil {
		due, left := w.due(false)
		for _, v := range due {
			fn(v)
		}
		if left == 0 {
			select {
			case <-w.wake:
			case <-ctx.Done():
			}
			continue
		}
		tick.Reset(step)
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	due, _ := w.due(true)
	for _, v := range due {
		fn(v)
	}
}

// due removes and returns the values whose time has come, or all values at the end.
func (w *Wheel[T]) due(all bool) (due []T, left int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.over = w.over || all
	now := int64(time.Since(w.began) / step)
	if all {
		now = w.done + int64(len(w.slots))
	}
	n := int64(len(w.slots))
	for i := max(w.done+1, now-n+1); w.held > 0 && i <= now; i++ {
		slot := &w.slots[i%n]
		due = append(due, *slot...)
		w.held -= len(*slot)
		clear(*slot)
		*slot = (*slot)[:0]
		if cap(*slot) > 4096 {
			*slot = nil
		}
	}
	w.done = max(w.done, now)
	return due, w.held
}
