package clock

import "time"

// Stopwatch measures elapsed time without the periods in which the process was suspended. A node
// uses it for every timeout after which it judges that something else has failed: while it was
// suspended, it could not notice whether the other side answered. It measures the time between
// ticks. The zero value is ready for use.
type Stopwatch struct{ last time.Time }

// Tick returns the time since the last tick, but at most limit, so that a suspension counts as one
// tick only. The first tick returns 0.
func (s *Stopwatch) Tick(limit time.Duration) time.Duration {
	now := time.Now()
	last := s.last
	s.last = now
	if last.IsZero() {
		return 0
	}
	return min(now.Sub(last), limit)
}
