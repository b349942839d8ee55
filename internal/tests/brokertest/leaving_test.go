package brokertest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// withUnstoredMessages calls test with a publisher whose three messages wait for the store.
func withUnstoredMessages(t *testing.T,
	test func(t *testing.T, b *shoal.Broker, pub *mqtttest.Client, store func()),
) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "kept")
		pub := connect(t, b, "pub")
		gate := make(chan struct{})
		store.set(gate, nil)
		for range 3 {
			pub.PublishAsync(&packets.Publish{QoS: 1, TopicName: "kept"})
		}
		synctest.Wait()
		test(t, b, pub, func() { close(gate) })
	})
}

func TestLeavingBrokerAcknowledgesWhatItHasTaken(t *testing.T) {
	for name, leave := range map[string]func(*shoal.Broker) error{
		"stop":  func(b *shoal.Broker) error { return b.Shutdown(context.Background()) },
		"drain": func(b *shoal.Broker) error { return b.Drain(context.Background(), shoal.DrainOptions{}) },
	} {
		t.Run(name, func(t *testing.T) {
			withUnstoredMessages(t, func(t *testing.T, b *shoal.Broker, pub *mqtttest.Client, store func()) {
				left := make(chan error, 1)
				go func() { left <- leave(b) }()
				time.Sleep(3 * time.Second) // Shutdown first tries to store the clock
				received := b.Metrics().MessagesReceived
				late, err := packets.Append(nil, &packets.Publish{QoS: 1, PacketID: 99, TopicName: "kept"}, packets.V5)
				require.NoError(t, err)
				_ = pub.TrySend(late)
				synctest.Wait()
				store()
				for range 3 {
					require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
				}
				pub.ExpectDisconnect(packets.ServerShuttingDown)
				require.NoError(t, <-left)
				require.Equal(t, received, b.Metrics().MessagesReceived, "it has stopped reading")
			})
		})
	}
}

func TestAcknowledgementsLeaveTimeForTheRestOfADrain(t *testing.T) {
	withUnstoredMessages(t, func(t *testing.T, b *shoal.Broker, pub *mqtttest.Client, store func()) {
		defer store()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		require.NoError(t, b.Drain(ctx, shoal.DrainOptions{}))
		pub.ExpectDisconnect(packets.ServerShuttingDown)
	})
}
