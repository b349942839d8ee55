// Package guard calls code that may fail or panic, such as a callback of the program.
package guard

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Call returns the error of fn. If fn panics, Call logs the stack and returns an error.
func Call(log *slog.Logger, fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			log.Error("panic in a function of the application", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return fn()
}

const (
	firstPause   = 100 * time.Millisecond
	longestPause = 5 * time.Second
)

// NextPause returns the pause before the next attempt. last is 0 after the first failure.
func NextPause(last time.Duration) time.Duration {
	return min(max(firstPause, 2*last), longestPause)
}

// Retry calls fn until it succeeds, or returns the error of ctx. It gives report each error of fn,
// and nil when fn succeeds after an error.
func Retry(ctx context.Context, report func(error), fn func() error) error {
	var pause time.Duration
	for ctx.Err() == nil {
		err := fn()
		if err == nil {
			if pause > 0 {
				report(nil)
			}
			return nil
		}
		if ctx.Err() == nil {
			report(err)
		}
		pause = NextPause(pause)
		syncx.Sleep(ctx, pause)
	}
	return ctx.Err()
}
