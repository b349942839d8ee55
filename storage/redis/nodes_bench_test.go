//go:build integration

package redis_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// BenchmarkSubscribe measures a SUBSCRIBE with one new filter, until the SUBACK. The clients have
// persistent sessions on three nodes, which share a Redis server or have the sessions in their
// replicated log. With one client, the time is how long a SUBSCRIBE takes. With several clients,
// each sends the next SUBSCRIBE after the SUBACK.
func BenchmarkSubscribe(b *testing.B) {
	for _, place := range []string{"log", "redis"} {
		var server *testservers.Server
		if place == "redis" {
			server = testservers.Redis(b)
		}
		c := startNodes(b, server, 3)
		for _, clients := range []int{1, 96} {
			b.Run(fmt.Sprintf("%s/clients=%d", place, clients), func(b *testing.B) {
				c.subscribe(b, clients)
			})
		}
		c.stop()
	}
}

func (c *nodes) subscribe(b *testing.B, clients int) {
	b.Helper()
	var next atomic.Int64
	var wg sync.WaitGroup
	begin := make(chan struct{})
	for i := range clients {
		cl := c.connect(i%3, fmt.Sprint("client", i), true)
		b.Cleanup(cl.Close)
		wg.Go(func() {
			<-begin
			for n := next.Add(1); n <= int64(b.N); n = next.Add(1) {
				cl.Subscribe(1, fmt.Sprint("bench/", n))
			}
		})
	}
	b.ResetTimer()
	close(begin)
	wg.Wait()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "subscribes/s")
}
