package behaviour_test

import (
	"testing"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestBehaviourWebSocket(t *testing.T) {
	longtest.Only(t, "all cases with three nodes once more")
	behaviourtest.Run(t, onThreeNodes((*clustertest.Cluster).DialWebSocket,
		clustertest.WithWebSocket()))
}
