package main

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

func TestMessageSurvivesItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := clustertest.New(t, 3), t.Context()
		filters, durable := []string{"door"}, shoal.SubscribeOptions{Name: "backend"}

		first := c.Node(0).Broker()
		sub, err := first.Subscribe(ctx, filters, durable)
		require.NoError(t, err)
		require.NoError(t, sub.Close()) // the subscriber goes offline
		open := shoal.Message{TopicName: "door", Payload: []byte("open"), QoS: 1}
		require.NoError(t, first.Publish(ctx, open))
		c.Kill(0)

		sub, err = c.Node(1).Broker().Subscribe(ctx, filters, durable)
		require.NoError(t, err)
		m, err := sub.Next(ctx)
		require.NoError(t, err)
		require.Equal(t, "open", string(m.Payload))
	})
}
