package bridgetest

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// Benchmark measures how fast a bridge sends messages of 100 bytes to the other system. A hundred
// goroutines publish them with QoS 1 to topics below out/, which the bridge must subscribe to. The
// time ends when the bridge has acknowledged all of them. See [Measure] for what is reported.
func Benchmark(b *testing.B, br shoal.Bridge) {
	sb := Start(b, br, Wide())
	crossed := func() bool { return sb.Bridges()[0].Queued == 0 }
	require.NoError(b, sb.Publish(b.Context(), shoal.Message{TopicName: "out/first", QoS: 1}))
	Eventually(b, "the first has crossed", crossed)
	PublishAll(b, sb, crossed)
}

// Wide has limits with which a queue holds all messages of a benchmark.
func Wide() shoal.Option {
	return shoal.WithLimits(shoal.Limits{QueuedMessages: 10_000_000, QueuedBytes: min(4<<30, math.MaxInt)})
}

// PublishAll publishes the messages of [Benchmark] and measures the time until done returns true.
func PublishAll(b *testing.B, sb *shoal.Broker, done func() bool) {
	b.Helper()
	b.ResetTimer()
	report := Measure(b)
	var next atomic.Int64
	var work sync.WaitGroup
	for p := range 100 {
		work.Go(func() {
			m := shoal.Message{
				TopicName: fmt.Sprint("out/", p), Payload: make([]byte, 100), QoS: 1,
			}
			for next.Add(1) <= int64(b.N) {
				if err := sb.Publish(b.Context(), m); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	work.Wait()
	Eventually(b, "all have crossed", done)
	report()
}

// Measure starts a measurement of b.N messages. The returned function ends it, and reports messages
// per second, and the processor time of this process per message, which is 0 where the system does
// not report it.
func Measure(b *testing.B) (report func()) {
	b.Helper()
	began := time.Now()
	used := processorTime()
	return func() {
		b.ReportMetric(float64(b.N)/time.Since(began).Seconds(), "messages/s")
		b.ReportMetric(float64((processorTime()-used).Microseconds())/float64(b.N),
			"cpu-µs/message")
		b.ReportMetric(0, "ns/op")
	}
}
