package engine

import (
	"maps"
	"slices"
	"time"
)

// referLost is how long a node that sees no other node still sends its clients to the others.
// After that it assumes that they are gone, and gives no Server Reference.
const referLost = 30 * time.Second

// serverReferences returns the Server References of other nodes that clients can use instead of
// this one: nodes that are in the cluster and that discovery sees. While this node sees no other
// node, it may be the one that is cut off, and for referLost it returns all nodes that were in
// the cluster.
func (n *member) serverReferences() []string {
	up := n.state.References()
	delete(up, n.self.Name)
	n.mu.Lock()
	var both, seen []string
	for name, node := range n.live {
		if name == n.self.Name || node.ServerReference == "" {
			continue
		}
		seen = append(seen, node.ServerReference)
		if up[name] != "" {
			both = append(both, node.ServerReference)
		}
	}
	lost := !n.lonely.IsZero() && time.Since(n.lonely) > referLost
	n.mu.Unlock()
	refs := both
	if len(refs) == 0 {
		refs = seen // they have just joined, or are about to
	}
	if len(refs) == 0 && !lost {
		refs = slices.Collect(maps.Values(up))
	}
	slices.Sort(refs)
	return refs
}

// serverReference returns the next one of serverReferences, "" if there are none.
func (n *member) serverReference() string {
	return n.nextReference(n.serverReferences())
}

func (n *member) nextReference(refs []string) string {
	if len(refs) == 0 {
		return ""
	}
	return refs[int(n.referred.Add(1))%len(refs)]
}

// lapse is called when this node loses or gets its lease. If it gets no new lease for
// servingPatience, it disconnects its clients, because no messages reach them here.
func (n *member) lapse(serving bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lapsed != nil {
		n.lapsed.Stop()
		n.lapsed = nil
	}
	if serving || n.life.Err() != nil {
		return
	}
	n.lapsed = time.AfterFunc(servingPatience, func() {
		if !n.c.Serving() && n.life.Err() == nil {
			n.leaseExpired()
		}
	})
}

// goElsewhere returns the reason for disconnecting a client that this node cannot serve, with a
// Server Reference if there is one.
func (n *clusterState) goElsewhere(reason string) kicked {
	e := n.redirect(reason)
	return kicked{code: e.ReasonCode, reason: reason, reference: e.ServerReference}
}
