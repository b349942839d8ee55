package durability_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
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

func subscribeApp(t *testing.T, b *shoal.Broker) *shoal.Subscription {
	sub, err := b.Subscribe(t.Context(), []string{"r/#"}, shoal.SubscribeOptions{Name: "app"})
	assert.NoError(t, err)
	return sub
}

// expectNext publishes a message on a broker, and requires that a subscription gets it.
func expectNext(t *testing.T, b *shoal.Broker, sub *shoal.Subscription) {
	t.Helper()
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "r/a", QoS: 1}))
	m, err := sub.Next(t.Context())
	require.NoError(t, err)
	require.Equal(t, "r/a", m.TopicName)
}

func TestDrainInterruptsNoConsumerThatNoOtherNodeHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.WithDisk())
		b := c.Node(0).Broker()
		sub := subscribeApp(t, b)
		var calls atomic.Int32
		run := func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
			calls.Add(1)
			<-ctx.Done()
			return nil
		}
		go func() { _ = b.RunService(t.Context(), shoal.Service{Name: "job", Once: true, Run: run}) }()
		time.Sleep(time.Second)

		drain(t, b)
		time.Sleep(30 * time.Second)
		expectNext(t, c.Node(1).Broker(), sub)
		require.EqualValues(t, 1, calls.Load())
	})
}

func TestDrainHandsASubscriptionOnlyToANodeThatIsNotDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.WithDisk())
		first, second := c.Node(0).Broker(), c.Node(1).Broker()
		sub := subscribeApp(t, first)
		standby := make(chan *shoal.Subscription, 1)
		go func() { standby <- subscribeApp(t, second) }()
		time.Sleep(time.Second)

		drain(t, second)
		drain(t, first)
		time.Sleep(30 * time.Second)
		expectNext(t, first, sub)

		require.NoError(t, first.UndrainNode(t.Context(), c.Node(1).Name))
		drain(t, first)
		_, err := sub.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrTakenOver)
		require.NotContains(t, err.Error(), "shutting down")
		expectNext(t, first, <-standby)
	})
}
