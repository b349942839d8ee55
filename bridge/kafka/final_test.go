package kafka_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/packets"
)

// The test is here because a package of its own would link the broker once more.
func TestFinalRefusalsAreNotKnownByTheirWords(t *testing.T) {
	t.Parallel()
	require.False(t, delivery.IsFinal(&shoal.Error{
		ReasonCode: packets.QuotaExceeded, Reason: "no memory for retained messages or User Properties",
	}))
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{UserProperties: 1}),
		shoal.WithTotalLimits(shoal.TotalLimits{RetainedMessages: 1}))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer bridgetest.Stop(t, b)
	m := shoal.Message{TopicName: "a", Payload: []byte("x"), Retain: true}
	require.NoError(t, b.Publish(t.Context(), m))
	m.TopicName = "b"
	require.True(t, delivery.IsFinal(fmt.Errorf("wrapped: %w", b.Publish(t.Context(), m))))
	m.Retain = false
	m.Properties.UserProperties = make([]packets.UserProperty, 2)
	require.True(t, delivery.IsFinal(b.Publish(t.Context(), m)))
}
