package node

import "fmt"

// Waits implements engine.Node: it describes the work of this node that delays acknowledgements.
func (n *clusterNode) Waits() (list []string) {
	if !n.Serving() {
		list = append(list, "a lease ("+n.WhyNotServing()+")")
	}
	for _, node := range n.Forwarder.Stalled() {
		list = append(list, "node "+node+", which has not accepted the messages from this one")
	}
	if n.failovers.inProgress() || n.adoptions.hasUnread() {
		list = append(list, "the sessions of a failed node, which are being restored")
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for q, waiting := range n.relays {
		if !q.redelivery && len(list) < maxWaits {
			list = append(list, fmt.Sprintf("a member of %.100q, for which %d messages are being "+
				"relayed", q.group, len(waiting)))
		}
	}
	return list
}

// maxWaits limits the length of a line in the log.
const maxWaits = 8
