package brokertest

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
)

// BenchmarkReturnToBroadcasts measures the return of ten devices, by the number of broadcasts that
// wait and of the filters that each device has.
func BenchmarkReturnToBroadcasts(b *testing.B) {
	for _, size := range []struct{ messages, filters int }{{1000, 1}, {10_000, 1}, {300, 300}, {3000, 3000}} {
		b.Run(fmt.Sprintf("%d messages, %d filters", size.messages, size.filters), func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				broker := leaveBroadcasts(b, size.messages, size.filters)
				b.StartTimer()
				for i := range 10 {
					c, _ := connectWith(b, broker, persistent(deviceID(i), false))
					for range size.messages {
						c.Receive()
					}
					c.Disconnect()
				}
				b.StopTimer()
				stop(b, broker) // its list would otherwise be reviewed during the next round
			}
		})
	}
}

func leaveBroadcasts(b *testing.B, messages, filters int) *shoal.Broker {
	broker := start(b, shoal.WithStorage(memory.New()), shoal.WithLimits(shoal.Limits{Subscriptions: filters}))
	topics := make([]string, filters)
	for i := range topics {
		topics[i] = fmt.Sprint("all/", i)
	}
	for i := range fleetDevices {
		c, _ := connectWith(b, broker, persistent(deviceID(i), true))
		c.Subscribe(1, topics...)
		c.Disconnect()
	}
	time.Sleep(3 * time.Second) // the sessions fall asleep
	var publishers sync.WaitGroup
	for i := range messages {
		publishers.Go(func() {
			require.NoError(b, broker.Publish(b.Context(), shoal.Message{TopicName: topics[i%filters], QoS: 1}))
		})
	}
	publishers.Wait()
	require.Equal(b, messages, broker.Metrics().QueuedMessages)
	return broker
}
