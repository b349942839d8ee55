//go:build unix

package tenants_test

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// benchmarkEverywhere runs fn with a single broker, and with three nodes, in real time.
func benchmarkEverywhere(b *testing.B, s setup, fn func(b *testing.B, w *world)) {
	b.Run("single", func(b *testing.B) {
		w, _ := startSingle(b, s)
		fn(b, w)
	})
	b.Run("cluster", func(b *testing.B) {
		w := &world{t: b}
		w.cluster = clustertest.New(b, 3, clustertest.WithApplication(func(i int) (app clustertest.Application) {
			app, w.managers[i] = s.application(b)
			return app
		}))
		fn(b, w)
	})
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// inParallel calls fn for 0 to n-1 on a few goroutines, and returns the CPU time for each in µs.
func inParallel(b *testing.B, n int, fn func(i int)) float64 {
	const workers = 32
	began := cpuTime(b)
	var wg sync.WaitGroup
	for first := range workers {
		wg.Go(func() {
			for i := first; i < n; i += workers {
				fn(i)
			}
		})
	}
	wg.Wait()
	return float64((cpuTime(b) - began).Microseconds()) / float64(n)
}

// BenchmarkManyTenants has the same 10,000 clients in one tenant, and in one each. All tenants have
// all limits. It reports the CPU time of the process, with the clients.
func BenchmarkManyTenants(b *testing.B) {
	const clients, far = 10_000, 1 << 40
	limits := tenants.Limits{
		Connections: far, Sessions: far, Subscriptions: far, QueuedBytes: far, RetainedMessages: far,
		MessagesPerSecond: far, BytesPerSecond: far,
	}
	for _, n := range []int{1, clients} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			benchmarkEverywhere(b, setup{}, func(b *testing.B, w *world) {
				name := func(i int) string { return fmt.Sprintf("%05d", i) }
				inParallel(b, n, func(i int) { w.limit(name(i), limits) })
				all := make([]*mqtttest.Client, clients)
				connect := func(i int) { all[i] = w.connect(i%3, name(i%n), name(i)) }
				inParallel(b, clients, connect)
				var logins, messages []float64
				for b.Loop() {
					logins = append(logins, inParallel(b, clients, func(i int) {
						all[i].Disconnect()
						connect(i)
					}))
					inParallel(b, clients, func(i int) { all[i].Subscribe(1, name(i)) })
					messages = append(messages, inParallel(b, 10*clients, func(i int) {
						i = i%32 + i/32*32%(clients-clients%32) // each client stays with its goroutine
						all[i].Publish(1, name(i), "x")
						all[i].Receive()
					}))
				}
				b.ReportMetric(quantile(logins, 0.5), "µs/login")
				b.ReportMetric(quantile(messages, 0.5), "µs/message")
			})
		})
	}
}

func quantile(values []float64, q float64) float64 {
	slices.Sort(values)
	return values[int(q*float64(len(values)))]
}

// BenchmarkFlood measures how long the messages of one tenant take, by turns without and with
// another tenant that sends as much as its sockets take, and whose queues are full. A message that
// is lost fails it.
func BenchmarkFlood(b *testing.B) {
	s := setup{options: []shoal.Option{shoal.WithLogger(quiet)}}
	benchmarkEverywhere(b, s, func(b *testing.B, w *world) {
		if w.single != nil {
			addr, err := w.single.Listen(b.Context(), "tcp://127.0.0.1:0")
			require.NoError(b, err)
			w.address = addr.String()
		}
		const rate = 1000
		w.limit("loud", tenants.Limits{MessagesPerSecond: rate, QueuedBytes: 1 << 20})
		for node := range 3 {
			away := w.connect(node, "loud", fmt.Sprint("away", node), persistent)
			away.Subscribe(1, "t")
			away.Disconnect()
		}
		pub, sub := w.connect(0, "calm", "pub"), w.connect(1, "calm", "sub", persistent)
		sub.Subscribe(1, "t")
		p99 := func() float64 {
			var took []float64
			for i := range 1000 {
				began := time.Now()
				pub.Publish(1, "t", fmt.Sprint(i))
				require.Equal(b, fmt.Sprint(i), string(sub.Receive().Payload))
				took = append(took, float64(time.Since(began).Microseconds()))
				time.Sleep(time.Millisecond)
			}
			return quantile(took, 0.99)
		}
		var alone, beside []float64
		for b.Loop() {
			alone = append(alone, p99())
			require.NoError(b, w.managers[1].Resume(b.Context(), "loud"))
			wait := flood(b, w)
			time.Sleep(time.Second) // the burst is over, and the queues are full
			beside = append(beside, p99())
			require.Greater(b, w.get("loud").Usage.QueuedBytes, int64(900_000))
			require.NoError(b, w.managers[1].Suspend(b.Context(), "loud"))
			wait()
		}
		b.ReportMetric(quantile(alone, 0.5), "µs-p99-alone")
		b.ReportMetric(quantile(beside, 0.5), "µs-p99-flooded")
	})
}

// flood lets nine clients write messages of 1 kB without a pause, until they are disconnected.
func flood(b *testing.B, w *world) (wait func()) {
	var burst []byte
	for id := range uint16(100) {
		var err error
		burst, err = packets.Append(burst, &packets.Publish{
			TopicName: "t", QoS: 1, PacketID: id + 1, Payload: []byte(strings.Repeat("x", 1000)),
		}, packets.V5)
		require.NoError(b, err)
	}
	var wg sync.WaitGroup
	for i := range 9 {
		conn := w.connect(i%3, "loud", fmt.Sprint(i)).Conn
		assert.NoError(b, conn.SetDeadline(time.Time{}))
		wg.Go(func() { writeUntilClosed(conn, burst) })
		wg.Go(func() {
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		})
	}
	return wg.Wait
}

func writeUntilClosed(conn net.Conn, b []byte) {
	for {
		if _, err := conn.Write(b); err != nil {
			return
		}
	}
}
