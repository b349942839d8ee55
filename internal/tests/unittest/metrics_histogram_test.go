package unittest

import (
	"testing"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
)

// BenchmarkTiming measures what the histograms cost a QoS 1 message that is acknowledged and
// delivered, on a connection with a message every microsecond, and on one where each is timed.
func BenchmarkTiming(b *testing.B) {
	for name, gap := range map[string]time.Duration{"busy": time.Microsecond, "quiet": time.Second} {
		b.Run(name, func(b *testing.B) {
			var timers [2]metrics.Timer
			var samplers [2]metrics.Sampler
			began := time.Now()
			now := int64(0)
			for b.Loop() {
				now += int64(gap)
				for i := range timers {
					if samplers[i].Due(now) {
						timers[i].Observe(time.Since(began) % time.Millisecond)
					}
				}
			}
		})
	}
}
