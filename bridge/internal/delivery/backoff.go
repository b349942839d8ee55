package delivery

import (
	"math/rand/v2"
	"time"
)

// Backoff gives the pauses between attempts, which double from First up to Longest.
type Backoff struct {
	First, Longest time.Duration
	pause          time.Duration
}

// Next returns the next pause. Its second half is random, so that many do not retry at once.
func (b *Backoff) Next() time.Duration {
	b.pause = min(max(2*b.pause, b.First), b.Longest)
	return b.pause/2 + rand.N(b.pause/2+1)
}

// Reset makes the pauses start again.
func (b *Backoff) Reset() { b.pause = 0 }
