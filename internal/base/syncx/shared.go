package syncx

import (
	"context"
	"sync"
	"sync/atomic"
)

// Shared lets concurrent callers share the calls of a function whose effect is the same for all,
// such as a flush. The zero value is ready for use.
type Shared struct {
	once  sync.Once
	turn  chan struct{} // has an element while the function runs
	begun atomic.Uint64 // number of calls
	done  uint64        // the last call that has succeeded; guarded by turn
}

// Do returns nil when a call of fn has succeeded that started after Do was called, on this
// goroutine or another. Otherwise it returns the error of its own call, or that of ctx.
func (s *Shared) Do(ctx context.Context, fn func(context.Context) error) error {
	s.once.Do(func() { s.turn = make(chan struct{}, 1) })
	before := s.begun.Load()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.done > before {
		return nil
	}
	n := s.begun.Add(1)
	err := fn(ctx)
	if err == nil {
		s.done = n
	}
	return err
}
