package durability_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

func drain(t *testing.T, b *shoal.Broker) {
	t.Helper()
	require.NoError(t, b.Drain(t.Context(), shoal.DrainOptions{}))
}

// expectCrossing publishes a message on a broker, and waits until a bridge has sent it to got.
func expectCrossing(t *testing.T, b *shoal.Broker, got <-chan string) {
	t.Helper()
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "r/a", QoS: 1}))
	expectTopic(t, got, "r/a")
}

func TestDrainedNodeRunsABridgeThatNoOtherNodeHas(t *testing.T) {
	for name, addsFirst := range map[string]bool{"added before": true, "added after": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := clustertest.New(t, 3).Node(0).Broker()
				got := make(chan string, 1)
				if !addsFirst {
					drain(t, b)
				}
				require.NoError(t, b.AddBridge(sinkInto(got, 0, "r/#")))
				if addsFirst {
					drain(t, b)
				}
				expectCrossing(t, b, got)
				require.Equal(t, shoal.BridgeRunning, b.Bridges()[0].State)
			})
		})
	}
}

func TestBridgeLeavesDrainedNodesWhileAnotherIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		got := make(chan string, 1)
		for node := range 3 {
			require.NoError(t, c.Node(node).Broker().AddBridge(sinkInto(got, 0, "r/#")))
		}
		states := func() (list []shoal.BridgeState) {
			time.Sleep(30 * time.Second)
			for node := range 3 {
				list = append(list, c.Node(node).Broker().Bridges()[0].State)
			}
			return list
		}
		const running, standby = shoal.BridgeRunning, shoal.BridgeStandby
		require.Equal(t, []shoal.BridgeState{running, standby, standby}, states())

		drain(t, c.Node(1).Broker())
		drain(t, c.Node(0).Broker())
		require.Equal(t, []shoal.BridgeState{standby, standby, running}, states())
		expectCrossing(t, c.Node(0).Broker(), got)

		drain(t, c.Node(2).Broker())
		require.ElementsMatch(t, []shoal.BridgeState{running, standby, standby}, states())
		expectCrossing(t, c.Node(0).Broker(), got)
	})
}

// A gateway can send its clients away, and still forward what they have published.
func TestDrainOfASingleBrokerInterruptsNoConsumer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := make(chan string, 1)
		b := startAlone(t, shoal.WithBridge(sinkInto(got, 0, "r/#")))
		sub, err := b.Subscribe(t.Context(), []string{"r/#"}, shoal.SubscribeOptions{Name: "app"})
		require.NoError(t, err)
		require.NoError(t, b.Ready(t.Context()))

		drain(t, b)
		expectCrossing(t, b, got)
		require.Zero(t, b.Bridges()[0].Restarts)
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "r/a", m.TopicName)
	})
}
