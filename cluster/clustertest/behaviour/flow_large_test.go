package behaviour_test

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// overLogLimit is the size of a payload that the replicated log does not take by default.
const overLogLimit = 20<<20 + 1

func TestLargeMessageIsRefusedOnlyIfItNeedsTheLog(t *testing.T) {
	t.Parallel()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		absent := mqtt.Connect(t, c, 1, "absent", mqtt.Expiry(600))
		absent.Subscribe(1, "queued/#", "$share/g/shared")
		absent.Disconnect()
		live, err := c.Node(0).Broker().Subscribe(t.Context(), []string{"#"},
			shoal.SubscribeOptions{QoS: 1})
		require.NoError(t, err)
		defer live.Close()
		payload := make([]byte, overLogLimit)
		for _, m := range []shoal.Message{
			{TopicName: "kept", Retain: true},
			{TopicName: "queued/a", QoS: 1},
			{TopicName: "shared", QoS: 2},
		} {
			m.Payload = payload
			var refused *shoal.Error
			require.ErrorAs(t, c.Node(0).Broker().Publish(t.Context(), m), &refused, m.TopicName)
			require.Equal(t, packets.PacketTooLarge, refused.ReasonCode)
			require.Contains(t, refused.Reason, "maximum-packet-size")
		}
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		require.Equal(t, packets.QuotaExceeded, pub.PublishWith(
			&packets.Publish{TopicName: "kept", Payload: payload, QoS: 1, Retain: true}))
		require.EqualValues(t, 4, c.Node(0).Broker().Metrics().Dropped[shoal.DropOverLimit])

		require.NoError(t, c.Node(0).Broker().Publish(t.Context(),
			shoal.Message{TopicName: "live", Payload: payload, QoS: 1}))
		m, err := live.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "live", m.TopicName)
	})
}

// MQTT 3 cannot refuse a message, and an acknowledgement would say that it is safe.
func TestLargeMessageOfMQTT3IsNotAcknowledged(t *testing.T) {
	t.Parallel()
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		pub := (&world{t: t, cluster: c}).connect(0, "pub", true, nil)
		pub.PublishAsync(&packets.Publish{
			TopicName: "kept", Payload: make([]byte, overLogLimit), QoS: 1, Retain: true,
		})
		pub.ExpectClosed()
	})
}

func TestChosenPacketSizeAppliesToTheLog(t *testing.T) {
	longtest.Only(t, "several copies of 20 MiB")
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(1).Broker()
		require.NoError(t, b.SetLimits(shoal.Limits{MaximumPacketSize: 21 << 20}))
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "kept", Payload: make([]byte, overLogLimit), QoS: 1, Retain: true,
		}))
		require.Equal(t, 1, c.Node(2).Broker().Metrics().RetainedMessages)
	})
}

func TestClusterSaysThatItLowersThePacketSize(t *testing.T) {
	t.Parallel()
	for size, want := range map[uint32]string{
		0:         `DEBUG msg="the cluster lowers the maximum packet size.*in_force=60817408`,
		100 << 20: `WARN msg="the cluster lowers the maximum packet size.*in_force=60817408`,
		30 << 20:  `WARN msg="messages of the maximum packet size may cost nodes their leases`,
	} {
		var log bytes.Buffer
		bubble.Of(t, 1, func(*testing.T, *clustertest.Cluster) {},
			clustertest.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{
					shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{MaximumPacketSize: size}),
				}
			}))
		require.Regexp(t, want, log.String())
	}
}
