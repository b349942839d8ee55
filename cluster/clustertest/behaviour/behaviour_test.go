package behaviour_test

import (
	"testing"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/sleeptest"
)

// These are the same cases as for a single broker, with each client connected to another one of
// three nodes, because clients must not be able to distinguish a cluster from a single broker.
func TestBehaviour(t *testing.T) {
	behaviourtest.RunSome(t, onThreeNodes((*clustertest.Cluster).Dial))
}

// The windows select the extremes of sleeptest.Extremes.
func TestBehaviourWithAndWithoutSleep(t *testing.T) {
	longtest.Only(t, "all cases with three nodes twice more")
	for name, window := range map[string]int{"at once": 1, "never": 2} {
		t.Run(name, func(t *testing.T) {
			behaviourtest.Run(t, func(t *testing.T, c *behaviourtest.Case,
				body func(*testing.T, behaviourtest.Env),
			) {
				onThreeNodes((*clustertest.Cluster).Dial, clustertest.WithBroker(func(int) []shoal.Option {
					return append(c.BrokerOptions(), sleeptest.Extremes(window))
				}))(t, c, body)
			})
		})
	}
}
