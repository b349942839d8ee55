package kafka_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Messages for a topic that Kafka does not have, and may not create, are dead-lettered. Otherwise
// they would fill the bridge. They arrive when the topic does, and make no second record in
// another.
func TestMissingTopic(t *testing.T) {
	longtest.Only(t, "the client waits some seconds for the topic")
	t.Parallel()
	server, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "there", "all"))
	require.NoError(t, err)
	t.Cleanup(server.Close)
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: server.ListenAddrs(), Buffer: 1, Out: []kafka.Out{
			{Filters: []string{"+"}, Topic: "${1}"}, {Filters: []string{"+"}, Topic: "all"},
		},
	}))
	for _, name := range []string{"missing", "missing", "missing", "there"} {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: name, QoS: 1}))
	}
	bridgetest.Eventually(t, "the other message is sent", func() bool { return b.Bridges()[0].Delivered == 1 })
	require.Equal(t, 3, b.Bridges()[0].DeadLetters)
	f := open(t, server.ListenAddrs(), "all")
	createTopic(t, f, "missing")
	bridgetest.Eventually(t, "all are sent", func() bool { return b.Bridges()[0].DeadLetters == 0 })
	require.Len(t, open(t, server.ListenAddrs(), "missing").await(t, 3), 3)
	require.Len(t, f.await(t, 4), 4)
}
