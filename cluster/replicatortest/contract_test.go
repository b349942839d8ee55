package replicatortest_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/discovery"
	"github.com/shoalmq/shoal/cluster/replicatortest"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	longtest.NotShort()
	leaktest.Main(m)
}

// The implementation in package cluster passes the tests.
func TestCluster(t *testing.T) {
	longtest.Only(t, "three clusters in real time")
	t.Parallel()
	replicatortest.Run(t, func(_ *testing.T, nodes int) (all []shoal.Cluster) {
		net := memnet.New(1)
		for i := range nodes {
			name := fmt.Sprintf("c%02d", i+1)
			all = append(all, cluster.New(cluster.Config{
				Name: name, Bootstrap: i == 0, Network: net.Host(name), Join: []string{"c01:7946"},
			}))
		}
		return all
	})
}

// own is a cluster with its own Replicator and the built-in gossip.
type own struct {
	*discovery.Gossip
	*replica
	name string
}

func (o own) Self() (shoal.Node, error) {
	return shoal.Node{Name: o.name, Incarnation: uint64(time.Now().UnixMicro())}, nil
}

func ownClusters(b *bus, nodes int) (all []shoal.Cluster) {
	net := memnet.New(1)
	for i := range nodes {
		name := fmt.Sprintf("c%02d", i+1)
		all = append(all, own{
			Gossip:  &discovery.Gossip{Network: net.Host(name), Join: []string{"c01:7946"}},
			replica: &replica{bus: b},
			name:    name,
		})
	}
	return all
}

func TestOwnReplicator(t *testing.T) {
	longtest.Only(t, "new nodes join in real time, and TestCluster runs the same suite")
	t.Parallel()
	replicatortest.Run(t, func(_ *testing.T, nodes int) []shoal.Cluster {
		return ownClusters(newBus(), nodes)
	})
}

// Three brokers with their own Replicator and the built-in gossip act as one broker.
func TestBrokersWithOwnReplicator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var brokers []*shoal.Broker
		for _, c := range ownClusters(newBus(), 3) {
			b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithCluster(c))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			require.NoError(t, b.Ready(t.Context()))
			brokers = append(brokers, b)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		sub, err := brokers[0].Subscribe(ctx, []string{"a/#"}, shoal.SubscribeOptions{QoS: 1})
		require.NoError(t, err)
		for i := range 3 {
			m := shoal.Message{TopicName: "a/b", Payload: fmt.Appendf(nil, "%d", i), QoS: 1}
			require.NoError(t, brokers[i].Publish(ctx, m))
			got, err := sub.Next(ctx)
			require.NoError(t, err)
			require.Equal(t, m.Payload, got.Payload)
		}
		for _, b := range brokers {
			require.NoError(t, b.Shutdown(ctx))
		}
		time.Sleep(time.Minute) // the last timers of gossip run out
	})
}
