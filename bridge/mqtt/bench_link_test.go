//go:build integration

package mqtt_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// shaper is a TCP relay in real time that gives the way to a hub a speed and a latency.
type shaper struct {
	addr     string
	isUp     atomic.Bool  // until then, it closes each connection
	uploaded atomic.Int64 // bytes that have left the site
}

func newShaper(b *testing.B, hub string, bitsPerSecond int, roundTrip time.Duration) *shaper {
	link := clustertest.NewLink(b, func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", hub)
	})
	link.Narrow(bitsPerSecond, roundTrip)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(b, err)
	s := &shaper{addr: listener.Addr().String()}
	var wg sync.WaitGroup
	b.Cleanup(func() {
		_ = listener.Close()
		wg.Wait()
	})
	wg.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { s.relay(b.Context(), near, link) })
		}
	})
	return s
}

func (s *shaper) relay(ctx context.Context, near net.Conn, link *clustertest.Link) {
	defer func() { _ = near.Close() }()
	if !s.isUp.Load() {
		return
	}
	far, err := link.Dial(ctx, "")
	if err != nil {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		_, _ = io.Copy(near, far)
		_ = near.Close()
	})
	_, _ = io.Copy(io.MultiWriter(s, far), near)
	_ = far.Close()
	wg.Wait()
}

func (s *shaper) Write(b []byte) (int, error) {
	s.uploaded.Add(int64(len(b)))
	return len(b), nil
}

// gateway starts a site whose bridge sends all messages to an address, those of the topic "alarm"
// with priority if it can. publish returns when the site has accepted n readings for a topic.
type gateway func(b *testing.B, hub string) (publish func(topic string, n int))

func onDisk(b *testing.B) shoal.Option {
	return shoal.WithStorage(disk.Open(filepath.Join(b.TempDir(), "mqtt.db")))
}

func shoalGateway(b *testing.B, hub string) func(string, int) {
	site := bridgetest.Start(b, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + hub}, ClientID: "site",
		Out: []mqtt.Rule{{Filter: "alarm", Priority: mqtt.Urgent}, {Filter: "#"}},
	}), onDisk(b))
	return func(topic string, n int) {
		batch := make([]shoal.Message, n)
		for i := range batch {
			batch[i] = shoal.Message{TopicName: topic, Payload: make([]byte, readingSize), QoS: 1}
		}
		require.NoError(b, errors.Join(site.PublishBatch(b.Context(), batch)...))
	}
}

// mosquittoGateway has the defaults, except that it keeps more than 1,000 messages, and connects
// again after a second.
func mosquittoGateway(b *testing.B, hub string) func(string, int) {
	site := testservers.DefaultMosquitto(b, "max_queued_messages 0", "connection site",
		"address "+hub, "topic # out 1", "restart_timeout 1")
	publisher := join(b, site.Addr(), "publisher")
	return func(topic string, n int) {
		var wg sync.WaitGroup
		wg.Add(n)
		m := &session.Message{TopicName: topic, Payload: make([]byte, readingSize)}
		for range n {
			publisher.c.Publish(m, 1, false, func(session.Why, packets.ReasonCode) { wg.Done() })
		}
		wg.Wait()
	}
}

const benchmarkBacklog = 100_000

// withBacklog returns when the first reading of a backlog has reached a Shoal hub after an outage.
func withBacklog(b *testing.B, start gateway, bitsPerSecond int, roundTrip time.Duration,
) (hub *shoal.Broker, link *shaper, readings *atomic.Int64, publish func(string, int)) {
	readings = new(atomic.Int64)
	hub, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"), onDisk(b),
		shoal.WithSubscription("store", []string{"readings/#"},
			func(context.Context, shoal.Message) error {
				readings.Add(1)
				return nil
			}))
	require.NoError(b, err)
	require.NoError(b, hub.Start(b.Context()))
	b.Cleanup(func() { bridgetest.Stop(b, hub) })
	link = newShaper(b, hub.Addrs()[0].String(), bitsPerSecond, roundTrip)
	publish = start(b, link.addr)
	publish("readings/1", benchmarkBacklog)
	link.isUp.Store(true)
	bridgetest.Eventually(b, "the first reading arrives", func() bool { return readings.Load() > 0 })
	return hub, link, readings, publish
}

// BenchmarkDrain drains a backlog for 12 seconds, at 10 Mbit/s with a round trip of 200 ms. Run it
// with -benchtime 1x.
func BenchmarkDrain(b *testing.B) {
	for name, start := range map[string]gateway{"shoal": shoalGateway, "mosquitto": mosquittoGateway} {
		b.Run(name, func(b *testing.B) { drain(b, start) })
	}
}

func drain(b *testing.B, start gateway) {
	const bitsPerSecond, duration = 10_000_000, 12 * time.Second
	_, link, readings, _ := withBacklog(b, start, bitsPerSecond, 200*time.Millisecond)
	first, uploaded := readings.Load(), link.uploaded.Load()
	time.Sleep(duration)
	rate := float64(readings.Load()-first) / duration.Seconds()
	uploaded = link.uploaded.Load() - uploaded
	require.Less(b, readings.Load(), int64(benchmarkBacklog), "there was a backlog all the time")
	share := func(bytesPerSecond float64) float64 { return 800 * bytesPerSecond / bitsPerSecond }
	b.ReportMetric(rate, "readings/s")
	b.ReportMetric(share(float64(uploaded)/duration.Seconds()), "%-of-link")
	b.ReportMetric(share(rate*readingSize), "%-payload")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkAlarm reports the slowest of 20 alarms behind a backlog, at 64 kbit/s with a round trip
// of 600 ms. Run it with -benchtime 1x. mosquitto has no priorities, so its alarms would wait for
// most of an hour.
func BenchmarkAlarm(b *testing.B) {
	hub, _, _, publish := withBacklog(b, shoalGateway, 64_000, 600*time.Millisecond)
	alarms, err := hub.Subscribe(b.Context(), []string{"alarm"}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(b, err)
	var slowest time.Duration
	for range 20 {
		began := time.Now()
		publish("alarm", 1)
		_, err := alarms.Next(b.Context())
		require.NoError(b, err)
		slowest = max(slowest, time.Since(began))
	}
	b.ReportMetric(slowest.Seconds(), "s/alarm")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkCost compares the CPU time for a message that a bridge carries over a loopback socket,
// in each direction, with that of a client which publishes in batches. Each figure is that of the
// whole process, with both ends.
func BenchmarkCost(b *testing.B) {
	for _, kind := range []string{"client", "out", "in"} {
		b.Run(kind, func(b *testing.B) {
			far, err := shoal.New(shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"))
			require.NoError(b, err)
			require.NoError(b, far.Start(b.Context()))
			defer bridgetest.Stop(b, far)
			near := bridgetest.Start(b, benchmarked(far.Addrs()[0].String()))
			bridgetest.Eventually(b, "it has subscribed", func() bool { return far.Metrics().Subscriptions > 0 })
			from, to := near, far
			if kind == "in" {
				from, to = far, near
			}
			topic := fmt.Sprint(kind, "/1")
			sub, err := to.Subscribe(b.Context(), []string{topic}, shoal.SubscribeOptions{QoS: 1})
			require.NoError(b, err)
			batch := make([]shoal.Message, 500)
			for i := range batch {
				batch[i] = shoal.Message{TopicName: topic, Payload: make([]byte, 100), QoS: 1}
			}
			publish := func() { require.NoError(b, errors.Join(from.PublishBatch(b.Context(), batch)...)) }
			if kind == "client" {
				publisher := join(b, far.Addrs()[0].String(), "publisher")
				m := &session.Message{TopicName: topic, Payload: batch[0].Payload}
				publish = func() {
					for range batch {
						publisher.c.Publish(m, 1, false, func(session.Why, packets.ReasonCode) {})
					}
				}
			}
			b.ResetTimer()
			report := bridgetest.Measure(b)
			for i := range b.N {
				if i%len(batch) == 0 {
					publish()
				}
				if _, err := sub.Next(b.Context()); err != nil {
					b.Fatal(err)
				}
			}
			report()
		})
	}
}
