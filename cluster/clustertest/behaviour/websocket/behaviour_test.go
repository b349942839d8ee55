// Package websocket_test runs the table of behaviours on a cluster over WebSocket.
package websocket_test

import (
	"testing"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/three"
	"github.com/shoalmq/shoal/internal/behaviourtest"
)

func TestBehaviourWebSocket(t *testing.T) {
	behaviourtest.Run(t, three.Harness((*clustertest.Cluster).DialWebSocket,
		clustertest.WithWebSocket()))
}
