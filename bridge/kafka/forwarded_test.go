package kafka_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
)

// forwarding gives the messages on "other" to the bridge kafka.
type forwarding struct{ subscribed chan struct{} }

func (forwarding) Name() string           { return "forwarding" }
func (forwarding) Bind(*shoal.BridgeHost) {}

func (f forwarding) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"other"}, QoS: 1})
	if err != nil {
		return err
	}
	close(f.subscribed)
	return sub.Each(ctx, func(m shoal.Message) { _ = h.Forward(ctx, "kafka", "", m, func(error) {}) })
}

func TestAForwardedMessageFollowsTheFirstRule(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, "first", "second")
	first := open(t, brokers, "first")
	f := forwarding{make(chan struct{})}
	b := bridgetest.Start(t, kafka.New(kafka.Config{Brokers: brokers, Out: []kafka.Out{
		{Filters: []string{"a"}, Topic: "first"}, {Filters: []string{"b"}, Topic: "second"},
	}}), shoal.WithBridge(f))
	<-f.subscribed
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "other", Payload: []byte("x"), QoS: 1}))
	bridgetest.Eventually(t, "it arrives", func() bool { return len(first.payloads()) > 0 })
	require.Equal(t, []string{"x"}, first.payloads())
}
