package engine

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func TestReserveOfMemoryIsNotForWhatStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var live atomic.Uint64
		b := New(Config{MemoryLimit: 1000, Compatibility: Compatibility{RefusalCodes: true}})
		b.memory = memory.NewOf(1000, live.Load, func() {}).WithLive(live.Load)
		b.initLimits()
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
		persistent := func(id string) *mqtttest.Client {
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			c := mqtttest.New(t, conn, packets.V5)
			c.TryConnect(&packets.Connect{
				ClientID: id, Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](60)},
			})
			return c
		}
		device := persistent("device")
		device.Subscribe(1, "cmd")
		device.PublishRetained(1, "state", "9")
		device.PublishRetained(1, "level", "9")
		device.Disconnect()

		live.Store(700)
		time.Sleep(time.Second)
		require.Equal(t, packets.QuotaExceeded, persistent("new").Ack.ReasonCode)
		device = persistent("device")
		require.True(t, device.Ack.SessionPresent)
		require.True(t, device.MaySubscribe("cmd"))
		require.False(t, device.MaySubscribe("more"))
		require.Equal(t, packets.QuotaExceeded, device.PublishRetained(1, "more", "x"))
		require.Equal(t, packets.QuotaExceeded, device.PublishRetained(1, "state", strings.Repeat("x", 1000)))
		require.False(t, device.PublishRetained(1, "state", "10").IsError())
		require.False(t, device.PublishRetained(1, "state", "").IsError())
		guest, code := connectTo(t, b, packets.V5, "guest")
		require.Equal(t, packets.Success, code)
		require.True(t, guest.MaySubscribe("more"))
		guest.Publish(1, "cmd", "go")
		device.ExpectPublish("cmd", "go")
		old, _ := connectTo(t, b, packets.V311, "old")
		old.PublishAsync(&packets.Publish{TopicName: "more", Payload: []byte("x"), QoS: 1, Retain: true})
		old.ExpectNothing(time.Minute) // MQTT 3 cannot be refused, and must not be acknowledged

		require.False(t, guest.MaySubscribe(strings.Repeat("x", 1000)))

		live.Store(750)
		require.Equal(t, packets.QuotaExceeded, device.PublishRetained(1, "level", "10"))
		require.False(t, device.PublishRetained(1, "level", "8").IsError())

		live.Store(600)
		time.Sleep(time.Second)
		require.Equal(t, packets.Success, persistent("new").Ack.ReasonCode)
		old.ExpectClosed() // so that it repeats the message, for which the limit had no space
	})
}

func TestLargestPacketFollowsTheMemoryLimit(t *testing.T) {
	for limit, want := range map[int64]uint32{0: 64 << 20, 1: 1 << 20, 512 << 20: 16 << 20, 1 << 40: 64 << 20} {
		require.Equal(t, want, New(Config{MemoryLimit: limit}).Limits().MaximumPacketSize, limit)
		chosen := New(Config{MemoryLimit: limit, Limits: limits.Limits{MaximumPacketSize: 100 << 20}})
		require.EqualValues(t, 100<<20, chosen.Limits().MaximumPacketSize, "the program has set it")
	}
}

func TestStalledClientsPayForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 32 << 20
		var live atomic.Uint64
		b := New(Config{MemoryLimit: limit, Limits: limits.Limits{WhenFull: limits.QueueDropNewest}})
		b.memory = memory.NewOf(limit, live.Load, func() {}).WithLive(live.Load)
		b.initLimits()
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
		publish := func(topic string, n int) {
			for range n {
				m := Message{TopicName: topic, QoS: 1, Payload: make([]byte, 50_000)}
				require.NoError(t, b.PublishAsync(t.Context(), "", m, func(packets.ReasonCode) {}))
			}
		}
		use := func(percent uint64) {
			live.Store(limit / 100 * percent)
			time.Sleep(5 * time.Second)
		}
		for i := range 10 {
			stalled, _ := connectTo(t, b, packets.V5, fmt.Sprint(i))
			stalled.Subscribe(1, "all", fmt.Sprint(i))
		}
		modest, _ := connectTo(t, b, packets.V5, "modest")
		modest.Subscribe(1, "modest")
		publish("modest", 1)

		publish("all", 20)
		use(30)
		require.Empty(t, b.Metrics().Dropped, "a message that queues share counts once")

		for i := range 10 {
			publish(fmt.Sprint(i), 20)
		}
		use(50)
		require.NotZero(t, b.Metrics().Dropped[metrics.DropBrokerFull])
		require.Contains(t, strings.Join(b.LimitStatus().Problems, "\n"), "limits.memory")
		require.Equal(t, 11, b.Metrics().Sessions)

		use(70)
		require.Equal(t, 1, b.Metrics().Sessions)
		require.Equal(t, "modest", modest.NextPublish().TopicName)
	})
}
