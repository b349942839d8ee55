//go:build unix

package tenants_test

import (
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// benchmarkEverywhere runs fn with single brokers, and with clusters of three nodes, in real time.
func benchmarkEverywhere(b *testing.B, s setup, fn func(b *testing.B, newWorld func() *world)) {
	b.Run("single", func(b *testing.B) {
		fn(b, func() *world {
			w, _ := startSingle(b, s)
			return w
		})
	})
	b.Run("cluster", func(b *testing.B) {
		fn(b, func() *world {
			w := &world{t: b}
			w.cluster = clustertest.New(b, 3, clustertest.WithApplication(func(i int) (app clustertest.Application) {
				app, w.managers[i] = s.application(b)
				return app
			}))
			return w
		})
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

// population is a broker or a cluster with 10,000 clients.
type population struct {
	w       *world
	tenants int
	clients [10_000]*mqtttest.Client
	idle    float64 // the part of a core that the process used when it had this one too, in percent
}

func nameOf(i int) string { return fmt.Sprintf("%05d", i) }

func newPopulation(b *testing.B, w *world, n int) *population {
	const far = 1 << 40
	p := &population{w: w, tenants: n}
	inParallel(b, n, func(i int) {
		w.limit(nameOf(i), tenants.Limits{
			Connections: far, Sessions: far, Subscriptions: far, QueuedBytes: far, RetainedMessages: far,
			MessagesPerSecond: far, BytesPerSecond: far,
		})
	})
	inParallel(b, len(p.clients), p.connect)
	runtime.GC()
	time.Sleep(time.Second)
	began := cpuTime(b)
	time.Sleep(10 * time.Second) // as long as the pause between two sweeps over all tenants
	p.idle = (cpuTime(b) - began).Seconds() / 10 * 100
	return p
}

func (p *population) connect(i int) { p.clients[i] = p.w.connect(i%3, nameOf(i%p.tenants), nameOf(i)) }

// ratio returns the CPU time of fn for all clients of many, divided by that for those of one. The
// two take short turns, because the speed of a machine varies.
func ratio(b *testing.B, one, many *population, fn func(p *population, i int)) float64 {
	const turn = 250
	var ratios []float64
	for first := 0; first < len(one.clients); first += turn {
		took := make(map[*population]float64)
		order := []*population{one, many}
		if first/turn%2 == 1 {
			slices.Reverse(order)
		}
		for _, p := range order {
			took[p] = inParallel(b, turn, func(i int) { fn(p, first+i) })
		}
		ratios = append(ratios, took[many]/took[one])
	}
	return quantile(ratios, 0.5)
}

// BenchmarkManyTenants compares 10,000 clients in one tenant with as many in one each. The tenants
// have limits. It takes the CPU time of the process, which includes the clients.
func BenchmarkManyTenants(b *testing.B) {
	benchmarkEverywhere(b, setup{}, func(b *testing.B, newWorld func() *world) {
		one := newPopulation(b, newWorld(), 1)
		many := newPopulation(b, newWorld(), 10_000)
		var logins, messages []float64
		for b.Loop() {
			logins = append(logins, ratio(b, one, many, func(p *population, i int) {
				p.clients[i].Disconnect()
				p.connect(i)
			}))
			for _, p := range []*population{one, many} {
				inParallel(b, len(p.clients), func(i int) { p.clients[i].Subscribe(1, nameOf(i)) })
			}
			messages = append(messages, ratio(b, one, many, func(p *population, i int) {
				p.clients[i].Publish(1, nameOf(i), "x")
				p.clients[i].Receive()
			}))
		}
		b.Logf("logins: %.2f; messages: %.2f", logins, messages)
		b.ReportMetric(quantile(logins, 0.5), "login-ratio")
		b.ReportMetric(quantile(messages, 0.5), "message-ratio")
		b.ReportMetric(many.idle-2*one.idle, "%core-more-while-idle")
	})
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
	benchmarkEverywhere(b, s, func(b *testing.B, newWorld func() *world) {
		w := newWorld()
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
		require.NoError(b, conn.SetDeadline(time.Time{}))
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
