package brokertest

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// Each transport has its own way to wake a reader that waits for bytes. The device sends nothing
// that would wake it.
func TestHeldMessagesAreReleasedOnAllTransports(t *testing.T) {
	onAllTransports(t, func(t *testing.T, transport string) {
		r := reach(t, transport, shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{QueuedMessages: 2}),
			shoal.WithRefuseWhenFull("client:backend"))
		backend := r.open(t)
		backend.Connect(&packets.Connect{ClientID: "backend", CleanStart: true})
		backend.Subscribe(1, "t")
		backend.Manual = true
		v := r.open(t)
		v.Connect(device("device", 0))
		const messages = 30
		for n := range messages {
			v.PublishAsync(&packets.Publish{TopicName: "t", QoS: 1, Payload: []byte(strconv.Itoa(n))})
		}
		require.Eventually(t, func() bool { return r.b.Metrics().WaitingPublishers == 1 },
			timelimit.Of(5*time.Second), time.Millisecond)
		for n := range messages {
			require.Equal(t, strconv.Itoa(n), string(backend.Receive().Payload))
		}
		for range messages {
			mqtttest.Expect[*packets.PubAck](v.Client)
		}
		v.Quiesce()
	})
}
