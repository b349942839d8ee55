package brokertest

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// A named subscription gets all retained messages, also if there are more than
// SubscribeOptions.Buffer.
func TestNamedSubscriptionGetsAllRetainedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		const n = 1500
		for i := range n {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{
				TopicName: "t/" + strconv.Itoa(i), Payload: []byte("x"), Retain: true,
			}))
		}
		s, err := b.Subscribe(t.Context(), []string{"t/#"}, shoal.SubscribeOptions{Name: "n"})
		require.NoError(t, err)
		defer s.Close()
		for i := range n {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			_, err := s.Next(ctx)
			cancel()
			require.NoError(t, err, "message %d", i)
		}
	})
}
