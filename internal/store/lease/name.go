package lease

import (
	"fmt"
	"slices"
)

// A cluster may have a name, which the store then records. It keeps a node that was meant for
// another store, such as that of a staging system, from using this one.
//
// A store without a name accepts every node, so a running cluster gets its name by a rolling
// restart. The name is recorded only when all members have it.

// NameError means that the store belongs to a cluster with another name.
type NameError struct{ Stored, Own string }

func (e *NameError) Error() string {
	if e.Own == "" {
		return fmt.Sprintf("the store belongs to the cluster %q, and this node has no cluster name",
			e.Stored)
	}
	return fmt.Sprintf("the store belongs to the cluster %q, and this node to the cluster %q",
		e.Stored, e.Own)
}

// LacksName reports whether this node has a cluster name that the store has not recorded.
func (l *Lease) LacksName() bool { return l.view.name == "" && l.cfg.ClusterName != "" }

// checkName returns a NameError unless this node may use the store. An empty store keeps the name
// that it had, because its cluster is about to write everything again.
func (l *Lease) checkName() error {
	if l.view.name != "" && l.isOwnStore() {
		l.storedName = l.cfg.ClusterName
		return nil
	}
	if l.view.generation != 0 || l.view.name != "" {
		l.storedName = l.view.name
	}
	if l.storedName != "" && l.storedName != l.cfg.ClusterName {
		return &NameError{Stored: l.storedName, Own: l.cfg.ClusterName}
	}
	return nil
}

// isOwnStore reports whether a working cluster still has the store that it had, whatever name that
// has now. The store may have gone back to a copy from before the cluster was renamed. Or it was
// emptied, and another cluster has started in it since. In all other cases, this node may have been
// led to the store of another cluster, which it must not take.
func (l *Lease) isOwnStore() bool {
	h := &l.view.holder
	if h.origin == 0 || !l.gate.HasConfirmed() {
		return false
	}
	isOlderCopy := h.origin == l.ownHolder.origin && h.Cluster.isOlderThan(l.own.Cluster)
	wasEmptied := h.origin > l.confirmedAt
	return isOlderCopy || wasEmptied
}

// mayRecordName reports whether the store lacks the name that all nodes of the cluster have.
func (l *Lease) mayRecordName(members []string) bool {
	if !l.LacksName() {
		return false
	}
	var agreeing []string
	for _, n := range l.view.nodes {
		if n.silent >= Duration || !n.Cluster.Is(l.own.Cluster) {
			continue
		}
		if n.clusterName != l.cfg.ClusterName {
			return false
		}
		agreeing = append(agreeing, n.Name)
	}
	return len(members) > 0 && !slices.ContainsFunc(members, func(member string) bool {
		return !slices.Contains(agreeing, member)
	})
}
