package syncx

import (
	"sync/atomic"
	"time"
)

// Seldom limits how often something is done, such as a warning that could fill the log. Its zero
// value is ready, also for concurrent use.
type Seldom struct{ last atomic.Pointer[time.Time] }

// Due returns true at the first call, and then once in each interval at most.
func (s *Seldom) Due(interval time.Duration) bool {
	last := s.last.Load()
	return (last == nil || time.Since(*last) >= interval) &&
		s.last.CompareAndSwap(last, new(time.Now()))
}
