//go:build integration

package mqtt_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

func benchmarked(addr string) shoal.Bridge {
	return mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + addr}, ClientID: "bridge",
		Out: []mqtt.Rule{{Filter: "out/#"}}, In: []mqtt.Rule{{Filter: "in/#"}},
	})
}

// BenchmarkToMosquitto sends messages to mosquitto, which has no subscriber for them.
func BenchmarkToMosquitto(b *testing.B) {
	bridgetest.Benchmark(b, benchmarked(testservers.Mosquitto(b).Addr()))
}

// BenchmarkFromMosquitto sends messages from a client of mosquitto to one subscription of the
// application. The client has at most 1,000 unacknowledged messages.
func BenchmarkFromMosquitto(b *testing.B) {
	addr := testservers.Mosquitto(b, "max_queued_messages 0", "max_inflight_messages 1000").Addr()
	sb := bridgetest.Start(b, benchmarked(addr), bridgetest.Wide())
	far := join(b, addr, "far")
	sub, err := sb.Subscribe(b.Context(), []string{"in/#"},
		shoal.SubscribeOptions{QoS: 1, Buffer: b.N + 1, BufferBytes: 4 << 30})
	require.NoError(b, err)
	require.NoError(b, sb.Publish(b.Context(), shoal.Message{TopicName: "out/first", QoS: 1}))
	bridgetest.Eventually(b, "the bridge is connected", func() bool {
		return sb.Bridges()[0].Queued == 0
	})
	b.ResetTimer()
	report := bridgetest.Measure(b)
	window := make(chan struct{}, 1000)
	go func() {
		p := &packets.Publish{TopicName: "in/1", QoS: 1, Payload: make([]byte, 100)}
		for range b.N {
			window <- struct{}{}
			far.c.Publish(session.NewMessage(p, time.Now().UnixNano()), 1, false,
				func(session.Why, packets.ReasonCode) { <-window })
		}
	}()
	for range b.N {
		_, err := sub.Next(b.Context())
		require.NoError(b, err)
	}
	report()
}
