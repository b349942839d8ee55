package engine

import (
	"maps"
	"slices"
)

// What this node does when a node joins or is lost. Package fsm decides who inherits what.

// inherit applies the log entry that removes a lost node: its sessions and routes become those of
// its heirs. The caller holds n.rerouting.steps.
func (n *clusterNode) inherit(step uint64, lost, adopter string) {
	estate := n.state.Open(lost, adopter)
	if lost != n.name() {
		sent := n.rerouting.begin(lost, estate.Candidates())
		defer n.spawn(func() { n.rerouting.collect(lost, sent, lost == adopter) })
	}
	// Messages that are routed before this are marked with an earlier log index.
	n.beginStep(step)
	n.state.Lose(step, estate, n.name())
	if mine, isHeir := estate.Routes[n.name()]; isHeir && n.isUp() {
		begun := make(chan struct{})
		defer close(begun)
		filters := slices.Collect(maps.Keys(mine))
		n.adoptions.add(&adoption{
			index: step, lost: lost, sessions: estate.Sessions, filters: filters, begun: begun,
			membership: n.term(),
		})
		if lost != adopter {
			n.remote.hold(step, n.name(), filters)
		}
	}
	n.state.Bequeath(estate)
	n.step(step)
}

// rejoin applies the log entry with which a lost node comes back. The node adopts the sessions
// that are still its own because there was no heir. The caller holds n.rerouting.steps.
func (n *clusterNode) rejoin(step uint64, node string) {
	estate := n.state.Reopen(node)
	n.state.Lose(step, estate, n.name())
	if len(estate.Sessions) > 0 && n.isUp() {
		begun := make(chan struct{})
		defer close(begun)
		n.adoptions.add(&adoption{
			index: step, lost: node, sessions: estate.Sessions, begun: begun,
			membership: n.term(),
			filters:    slices.Collect(maps.Keys(estate.Routes[node])),
		})
	}
	n.step(step)
}

// step completes a log entry with which a node has joined or was lost.
func (n *clusterNode) step(index uint64) {
	n.keeper.turn()
	n.adoptions.reach(index)
	n.forgetIdlePeers()
}
