package node

import "time"

// A session takes more memory on its owner node than on the others, and a node cannot refuse the
// sessions of a failed node. So a node counts its share of them as used already, and every node
// refuses new sessions at the same size of the fleet, whether it owns many or none.

const (
	// ownerCopies is how often an owner has the filters of a session: in its record, in the index,
	// and as inherited routes while it announces its own.
	ownerCopies = 3
	// expectInterval is the time between two estimates.
	expectInterval = 100 * time.Millisecond
)

// expectSessions keeps the memory free for that share, until the node stops.
func (n *clusterNode) expectSessions() {
	if !n.b.Memory().AwaitNeed(n.Context()) {
		return
	}
	for n.Sleep(expectInterval) {
		share := ownerCopies * n.State().RecordBytes() / n.Successors()
		n.b.Memory().Expect(int64(max(0, share-n.b.Sessions().RecordBytes())))
	}
}
