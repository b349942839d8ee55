package clustertest

import (
	"cmp"
	"sync"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/internal/format"
)

// Node is a node of a [Cluster]. It stays the same when the node restarts.
type Node struct {
	Name string

	// loopback has the real address for each simulated port; see WithLoopback. It never changes.
	loopback map[string]string

	mu      sync.Mutex
	at      string        // the host on which it runs
	levels  format.Levels // the levels that its program supports
	member  string        // its name in the cluster; that of a disposable replica has a suffix
	moves   int
	broker  *shoal.Broker
	cluster *cluster.Cluster
	disk    puller // nil without storage
	plate   *plate
	wall    wall
	app     *runningApplication // nil without Application.Run

	// wasKilled says that a killed broker may still use the node's folder.
	wasKilled bool
	// folders is the number of times that the node's data was copied; see Cluster.leaveFolder.
	folders int
}

// Broker returns the current broker of the node, or nil while the node is down.
func (n *Node) Broker() *shoal.Broker {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.broker
}

// Cluster returns the current [cluster.Cluster] of the node, or nil while the node is down.
func (n *Node) Cluster() *cluster.Cluster {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster
}

// Host returns the name of the node's host on the simulated network. It is the name of the
// node, until StartElsewhere is called.
func (n *Node) Host() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.at
}

// Status returns the state of the cluster as the node sees it, or the zero value while the node
// is down.
func (n *Node) Status() cluster.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cluster == nil {
		return cluster.Status{}
	}
	return n.cluster.Status()
}

// memberName returns the name that the node had in the cluster at its last start.
func (n *Node) memberName() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return cmp.Or(n.member, n.Name)
}
