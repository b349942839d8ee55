package membership

import (
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// The Replicator reports no NodeUp for a witness. So a witness applies the log like a node that has
// not joined yet, for as long as it runs, and the replicated state never gives it anything to do.

// SessionsNone is the AttributeSessions of a witness.
const SessionsNone = "none"

// ErrWitness refuses what only a node that serves clients can do.
var ErrWitness = &errs.Error{
	ReasonCode: packets.ServerUnavailable, Err: neverServing{},
	Reason: "this node is a witness, which only votes; use another node of the cluster",
}

// neverServing is ErrNotServing without its text, which blames the lease.
type neverServing struct{}

func (neverServing) Error() string { return "it serves no clients" }

func (neverServing) Unwrap() error { return errs.ErrNotServing }

// IsWitness reports whether the node only votes and keeps the log.
func (n Node) IsWitness() bool { return n.Attributes[AttributeSessions] == SessionsNone }

// IsWitness reports whether this node is a witness.
func (m *Member) IsWitness() bool { return m.witness }

// IsReady reports whether this node does its job: it serves clients, or it is a witness that has
// caught up and is in contact with the leader.
func (m *Member) IsReady() bool { return m.Serving() || m.witness && m.replicator.Serving() }

// ServersAreMajority reports whether the nodes that serve clients need no witness for a majority.
func (m *Member) ServersAreMajority() bool {
	r, _ := m.report()
	votes := 0
	for _, n := range r.Nodes {
		if n.Voter && m.IsMember(n.Node.Name) {
			votes++
		}
	}
	return votes >= r.Majority
}

// Successors returns the number of nodes that would share all sessions after the failure of a node.
// A node that is offline counts, since it is expected back.
func (m *Member) Successors() int {
	r, _ := m.report()
	servers := 0
	for _, n := range r.Nodes {
		if !n.Node.IsWitness() {
			servers++
		}
	}
	return max(1, servers-1, len(m.State().Members())-1)
}
