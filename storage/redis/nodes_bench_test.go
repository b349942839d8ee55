//go:build integration

package redis_test

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/redis"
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

// BenchmarkReadings measures the processor time of Redis for a reading of QoS 1, with one server and
// with three shards. 1,000 devices on three nodes send two readings a second each, to a handler.
func BenchmarkReadings(b *testing.B) {
	one := testservers.Redis(b)
	shards := (&testservers.Shards{Primaries: 3}).Start(b)
	alone := timeForAReading(b, "redis://"+one.Addr(), one)
	sharded := timeForAReading(b, shards.URL(), shards.Servers...)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(alone, "cpu-ns/one")
	b.ReportMetric(sharded, "cpu-ns/shards")
	b.ReportMetric(alone/sharded, "one/shards")
}

func timeForAReading(b *testing.B, url string, servers ...*testservers.Server) (nanoseconds float64) {
	const devices, interval = 1000, 500 * time.Millisecond
	c := startNodesWith(b, servers[0], func(*redis.Store) shoal.Storage { return redis.Open(url) }, 3,
		shoal.WithSubscription("readings", []string{"readings/+"},
			func(context.Context, shoal.Message) error { return nil }))
	defer c.stop()
	count := min(devices, b.N)
	rounds := b.N / count
	var wg sync.WaitGroup
	begin := make(chan struct{})
	for i := range count {
		device := c.dial(i)
		device.Connect(&packets.Connect{ClientID: fmt.Sprint("device", i), CleanStart: true})
		defer device.Close() //nolint:gocritic,revive // all stay connected until the end
		wg.Go(func() {
			<-begin
			next := time.Now().Add(interval * time.Duration(i) / devices)
			for range rounds {
				time.Sleep(time.Until(next))
				assert.Equal(b, packets.Success, device.Publish(1, fmt.Sprint("readings/", i), "21.5"))
				next = next.Add(interval)
			}
		})
	}
	before := secondsUsedBy(b, servers)
	close(begin)
	wg.Wait()
	return (secondsUsedBy(b, servers) - before) * 1e9 / float64(count*rounds)
}

var usedCPU = regexp.MustCompile(`used_cpu_(?:sys|user):([0-9.]+)`)

func secondsUsedBy(b *testing.B, servers []*testservers.Server) (sum float64) {
	for _, s := range servers {
		for _, match := range usedCPU.FindAllStringSubmatch(s.RedisInfo("cpu"), -1) {
			seconds, err := strconv.ParseFloat(match[1], 64)
			require.NoError(b, err)
			sum += seconds
		}
	}
	return sum
}
