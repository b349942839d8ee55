package clustertest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
)

// Two nodes cannot reach each other, but both reach the leader. Their clients notice nothing after
// half a minute: messages arrive, and sessions move.
func TestTwoNodesCannotReachEachOther(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		require.False(t, pub.Publish(1, "t", "before").IsError())
		require.Equal(t, "before", string(sub.Receive().Payload))
		c.Network().Cut(c.Node(r.Publisher).Name, c.Node(r.Other).Name)
		c.Network().Cut(c.Node(r.Other).Name, c.Node(r.Publisher).Name)
		time.Sleep(30 * time.Second)
		for i, node := range []int{r.Leader, r.Publisher, r.Other} {
			began := time.Now()
			sub.Close()
			sub = mqtt.Connect(t, c, node, "sub", mqtt.Expiry(600))
			require.False(t, pub.Publish(1, "t", fmt.Sprint(i)).IsError())
			require.Equal(t, fmt.Sprint(i), string(sub.Receive().Payload))
			require.Less(t, time.Since(began), time.Second)
		}
	})
}
