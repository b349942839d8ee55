package guard

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Supervisor restarts a function of the program, such as a service or a bridge, after each failure.
type Supervisor struct {
	// The pause before a restart doubles from FirstPause up to LongestPause. It starts anew once
	// the function has run for LongestPause.
	FirstPause, LongestPause time.Duration
	// Failed is told of each error, and of the pause that follows.
	Failed func(err error, pause time.Duration)
}

// Run calls fn until it returns nil, or ctx ends.
func (s Supervisor) Run(ctx context.Context, fn func() error) {
	var pause time.Duration
	for ctx.Err() == nil {
		began := time.Now()
		err := fn()
		if err == nil || ctx.Err() != nil {
			return
		}
		if time.Since(began) >= s.LongestPause {
			pause = 0
		}
		pause = min(max(s.FirstPause, 2*pause), s.LongestPause)
		s.Failed(err, pause)
		syncx.Sleep(ctx, pause)
	}
}
