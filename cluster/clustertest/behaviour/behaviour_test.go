package behaviour_test

import (
	"testing"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
)

// These are the same cases as for a single broker, with each client connected to another one of
// three nodes, because clients must not be able to distinguish a cluster from a single broker.
func TestBehaviour(t *testing.T) {
	behaviourtest.RunSome(t, onThreeNodes((*clustertest.Cluster).Dial))
}
