package streams_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// Broker.Send is the seam through which a replay reaches its client.

func command(payload string, qos packets.QoS) shoal.Message {
	return shoal.Message{TopicName: "commands/a", Payload: []byte(payload), QoS: qos}
}

func TestSendReachesOneClient(t *testing.T) {
	onAll(t, func(t *testing.T, s *system) {
		s.config = configOf()
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{
				shoal.WithAuthenticator(&rules{allowed: []string{"commands/#"}}),
				shoal.WithLimits(shoal.Limits{QueuedMessages: 6}),
			}
		}
		s.start()
		ctx := t.Context()
		c := s.connect(1, packets.V5, persistent("device"))
		other := s.connect(1, packets.V311, clean("other"))
		other.Subscribe(1, "commands/#")
		for node := range 3 {
			qos := packets.QoS(node % 2)
			require.NoError(t, s.broker(node).Send(ctx, "device", command("now", qos)))
			require.Equal(t, qos, c.ExpectPublish("commands/a", "now").QoS)
		}
		other.ExpectNoMessage(time.Second)

		b := s.broker(0)
		require.ErrorIs(t, b.Send(ctx, "nobody", command("", 1)), shoal.ErrNoSession)
		require.ErrorIs(t, b.Send(ctx, "device", command("", 2)), shoal.ErrInvalidArgument)
		require.Equal(t, packets.TopicNameInvalid, reasonCode(b.Send(ctx, "device", shoal.Message{})))
		require.Equal(t, packets.NotAuthorized,
			reasonCode(b.Send(ctx, "device", shoal.Message{TopicName: "secret"})))

		c.Disconnect()
		time.Sleep(5 * time.Second)
		require.ErrorIs(t, b.Send(ctx, "device", command("", 0)), shoal.ErrNotConnected)
		require.NoError(t, b.Send(ctx, "device", shoal.Message{TopicName: "secret", QoS: 1}))
		require.NoError(t, b.Send(ctx, "device", command("1", 1)))
		require.NoError(t, b.Send(ctx, "device", command("2", 1)))
		require.Equal(t, packets.QuotaExceeded, reasonCode(b.Send(ctx, "device", command("3", 1))))
		s.restart()
		require.Equal(t, []string{"1", "2"}, receive(s.connect(2, packets.V5, persistent("device")), 2))
	})
}

func TestSendGoesAtThePaceOfTheClient(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.config = configOf()
		s.start()
		connect := clean("slow")
		connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
		c := s.connect(1, packets.V5, connect)
		c.Manual = true
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		sent := 0
		for s.broker(0).Send(ctx, "slow", command(fmt.Sprint(sent), 1)) == nil {
			sent++
		}
		require.ErrorIs(t, ctx.Err(), context.DeadlineExceeded)
		require.InDelta(t, 256, sent, 5)
		done := make(chan error)
		go func() { done <- s.broker(0).Send(t.Context(), "slow", command(fmt.Sprint(sent), 1)) }()
		time.Sleep(time.Second)
		for i := range sent + 1 {
			require.Equal(t, fmt.Sprint(i), string(c.Receive().Payload))
		}
		require.NoError(t, <-done)
	}, single, disks)
}
