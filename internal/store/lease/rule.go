package lease

import "time"

// Standing is the relation between a node's cluster and the store.
type Standing int

// The values of Standing.
const (
	// Holds means that the store belongs to the cluster, or to none.
	Holds Standing = iota
	// Waits means that the store belongs to the cluster, but that a renewal does not count now.
	Waits
	// Outgrown means that the store belongs to the cluster, but that another one has had the same
	// generation or a greater one. The cluster must raise its own.
	Outgrown
	// Displaced means that the store belongs to another cluster.
	Displaced
)

// standing returns the Standing of a cluster that has an age.
func (v *view) standing(own Cluster, age time.Duration) Standing {
	if v.belongsToAnother(own) {
		return Displaced
	}
	if v.generation > own.Generation {
		return Waits // this node has not applied yet that its cluster has raised the generation
	}
	standing := Holds
	for _, n := range v.nodes {
		if n.Cluster.Is(own) || n.Cluster.Generation < own.Generation {
			continue
		}
		mayBegin := n.claims || n.isEarly
		if n.holdsLease() && (mayBegin || !v.hasRunLonger(own, age, n.Cluster)) {
			return Waits // that cluster either becomes the holder, or its node withdraws
		}
		if !mayBegin {
			standing = Outgrown
		}
	}
	return standing
}

// belongsToAnother reports whether the holder is another cluster than own.
func (v *view) belongsToAnother(own Cluster) bool {
	return v.generation != 0 && !v.holder.Cluster.Is(own)
}

// Verdict is what a displaced cluster does.
type Verdict int

// The values of Verdict.
const (
	Watch    Verdict = iota // it is not known yet whether the holder lives
	Succeed                 // the holder is its successor, so it ends
	GiveWay                 // the holder is a stranger that comes first, so it ends
	TakeBack                // it takes the store back
)

// verdict applies the rule of the package. objects is set if the holder lacks a write that a member
// of the displaced cluster has confirmed.
//
// A cluster whose nodes have just started has confirmed nothing, so it has nothing to write again.
// It therefore never takes the store from a living cluster.
func (v *view) verdict(own Cluster, age time.Duration, objects bool) Verdict {
	if !objects && v.generation >= own.Generation {
		return Succeed
	}
	// The age of the holder is from its last renewal. So two clusters of nearly the same age would
	// each find themselves the older one, and take the store from each other forever.
	if v.holder.hasTakenBack() {
		age -= Duration
	}
	comesFirst := objects && (v.holder.isEarly || v.hasRunLonger(own, age, v.holder.Cluster))
	mayLive, lives := v.leaseOfHolder()
	switch {
	case comesFirst || !mayLive:
		return TakeBack
	case lives:
		return GiveWay
	}
	return Watch
}
