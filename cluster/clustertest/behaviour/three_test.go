package behaviour_test

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
)

// dialer connects to node i of a cluster.
type dialer func(c *clustertest.Cluster, t testing.TB, i int) net.Conn

// onThreeNodes runs each case in a bubble, on a new cluster, with each client of the case on the
// next node.
func onThreeNodes(dial dialer, opts ...clustertest.Option) behaviourtest.Harness {
	return func(t *testing.T, c *behaviourtest.Case, body func(*testing.T, behaviourtest.Env)) {
		synctest.Test(t, func(t *testing.T) {
			options := append([]clustertest.Option{clustertest.WithBroker(func(int) []shoal.Option {
				return c.BrokerOptions()
			})}, opts...)
			if !c.Prompt {
				options = append(options, clustertest.WithConfig(calm))
			}
			body(t, threeNodes{clustertest.New(t, 3, options...), dial})
		})
	}
}

// calm lets the nodes talk to each other less often than they do by default: no node fails here,
// and virtual time is paid for by what happens in it.
func calm(_ int, c *cluster.Config) {
	c.LeaseDuration = 8 * time.Second
	c.HeartbeatTimeout = 5 * time.Second
	c.ElectionTimeout = 5 * time.Second
}

type threeNodes struct {
	*clustertest.Cluster
	dial dialer
}

func (n threeNodes) Dial(t testing.TB, i int) net.Conn { return n.dial(n.Cluster, t, i%n.Nodes()) }
