package nemesis

import "github.com/shoalmq/shoal/cluster"

// SnapshotBytes returns the value of SnapshotBytes in [cluster.Config] for a run with a seed. A run
// is too short for a snapshot with the default, which only one seed in three has. With the other
// seeds, nodes take a snapshot about every second, or every few seconds. They then start from
// snapshots, and a node that has fallen behind gets the snapshot of the leader while it runs.
func SnapshotBytes(seed uint64) uint64 {
	return [...]uint64{cluster.DefaultSnapshotBytes, 2 << 10, 64 << 10}[seed%3]
}
