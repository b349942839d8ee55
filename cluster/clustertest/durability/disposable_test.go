//go:build integration

package durability_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/replicatest"
)

func disposables(s *clustertest.SharedStorage) []clustertest.Option {
	return []clustertest.Option{
		clustertest.WithSharedStorage(s),
		clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Disposable = true }),
	}
}

// The replica that remains has been cut off, so its log lacks what the others have acknowledged.
func TestReplicaFormsTheClusterAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, disposables(clustertest.NewSharedStorage())...)
		c.Partition([]int{0, 1}, []int{2})
		time.Sleep(20 * time.Second)
		require.ErrorContains(t, readyWithin(c, 2, time.Second), "does not reach the replicas")
		leaveSession(t, c)
		require.False(t, mqtt.Connect(t, c, 1, "pub", mqtt.Clean).PublishRetained(1, "t", "x").IsError())
		_, err := c.Node(0).Broker().Table("users").Put(t.Context(), shoal.Record{Key: "k", Value: []byte("v")})
		require.NoError(t, err)
		c.Kill(0)
		c.Kill(1)
		c.Heal()

		require.NoError(t, readyWithin(c, 2, 15*time.Second))
		for _, node := range []int{2, c.Add()} {
			mqtt.Connect(t, c, node, "sub", mqtt.Expiry(3600)).ExpectPublish("t", "x")
			reader := mqtt.Connect(t, c, node, "reader", mqtt.Clean)
			reader.Subscribe(1, "t")
			reader.ExpectPublish("t", "x")
			user, err := c.Node(node).Broker().Table("users").Get(t.Context(), "k")
			require.NoError(t, err)
			require.Equal(t, "v", string(user.Value))
		}
		require.NoError(t, replicatest.Compare(c))
	})
}

// A retained message that the store never got is not confirmed by the next cluster.
func TestNextClusterConfirmsNothingOfTheLastOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		c := clustertest.New(t, 1, disposables(s)...)
		c.Add()
		s.Hold("c01") // the mirror writer
		results := make(chan error, 2)
		for _, topic := range []string{"a", "b"} {
			go func() {
				results <- c.Node(1).Broker().Publish(t.Context(),
					shoal.Message{TopicName: topic, Payload: []byte("x"), QoS: 1, Retain: true})
			}()
			time.Sleep(100 * time.Millisecond)
		}
		c.Kill(0)
		time.Sleep(5 * time.Second)
		c.AwaitServing(1)
		require.False(t, mqtt.Connect(t, c, 1, "pub", mqtt.Clean).PublishRetained(1, "t", "x").IsError())
		require.Error(t, <-results)
		require.Error(t, <-results)
	})
}

// Replicas that stop at once interrupt nobody else, and leave nothing in the store. Nor do those
// that are killed, or that return after they were removed.
func TestReplicasLeaveNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		c := clustertest.New(t, 5, disposables(s)...)
		bubble.DelayAll(c, time.Millisecond)
		client := mqtt.Connect(t, c, 0, "x", mqtt.Clean)
		time.Sleep(2 * time.Second)
		c.Kill(4)
		c.Pause(3)
		s.Hold("c04")
		time.Sleep(20 * time.Second)
		c.Resume(3)
		s.Resume()
		c.AwaitServing(3)
		time.Sleep(5 * time.Second)
		var stopping sync.WaitGroup
		for _, node := range []int{1, 2, 3} {
			stopping.Go(func() { c.Stop(node) })
		}
		stopping.Wait()
		time.Sleep(6 * time.Second)
		require.True(t, client.Connected())
		require.Len(t, c.Node(0).Cluster().Report().Nodes, 1)

		c.Stop(0)
		store := s.Storage("reader")
		var keys []string
		require.NoError(t, store.Spaces(t.Context(), "", func(space string) error {
			return store.Scan(t.Context(), space, nil, func(key, _ []byte) error {
				keys = append(keys, space+" "+string(key))
				return nil
			})
		}))
		require.Equal(t, []string{
			"cluster generation", "cluster holder", "cluster leased", "cluster level", "cluster runs",
			"tables /", "tables shoal.clock/correction", // they belong to no replica
		}, keys)
		c.StartAgain(0)
		require.NoError(t, readyWithin(c, 0, time.Second))
	})
}
