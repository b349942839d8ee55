// Package wal stores what raft must keep on one node: its log, its term and vote, and its
// snapshots. [Open] returns them as the three stores that hashicorp/raft needs, in memory if the
// node has no directory.
//
// The package owns every file in the node's directory, and nothing else reads or writes there. It
// does not interpret entries, has no network access, and does not call raft. It reports what it
// finds ([Stores].Rebuilding, [Stores].MayLackEntries, [Health]); package raftlog decides what
// follows for voting and serving.
//
// # Files
//
//	lock         held by the process that uses the directory
//	node         the name of the node to which the directory belongs
//	votes        term, vote, cluster identity, format level, and how far the log is on disk
//	log/         segments of about 16 MiB, named after their first index, and how far they are
//	             synced
//	snapshots/   the last two snapshots, in raft's format with a checksum for the metadata
//	backlog.db   the queues that snapshots refer to; see [Backlog]
//	catching-up  exists while the log may lack entries that the node has acknowledged
//	REBUILD      exists while the node copies everything again after damage
//	damaged/     the files of the last damage
//
// # Durability
//
// A node acknowledges an entry when its operating system has it. The entry then survives the
// process, and so the loss of any minority of machines. An entry for which [Config].NeedsSync is
// true is on disk, with everything before it, before it is acknowledged. The sync of other entries
// starts 50 ms later, or 250 ms later if [Config].IsLazy is true for them. A machine that loses its
// power before that sync ends lacks entries that it had acknowledged, until the leader sends them
// again. Committed entries are lost if this happens to a majority at the same time.
//
// # Damaged data
//
// All data has checksums, which Open verifies, except for the backlog: damage that is found there
// later is a fault of the disk, and leaves the file backlog.damaged for the next Open.
//
// A last entry that is incomplete or has a wrong
// checksum is removed, because a crash or a loss of power can cause that. So can damage, and then
// the node may have acknowledged the entry, so Open sets MayLackEntries. It also does so if the
// last segment is full, since the next one may have been deleted.
//
// A disk writes what is not synced in any order. So a wrong entry that was not synced is removed in
// the same way, with everything after it; see syncedMark.
//
// Everything else is damage: for example a synced entry that is wrong and not the last, missing or
// changed votes, or a log that is shorter than it was at the last shutdown. Open moves the data to
// damaged/ and sets Rebuilding. If only a snapshot is damaged, and the rest is complete without it,
// only the snapshot is moved. If the node is the only voter, Open returns [ErrDamaged].
//
// # Disk faults
//
// raft steps down if it cannot write its log, and panics if it cannot store its term or read an
// entry. So the stores block where raft could not handle an error, and report the fault to
// [Health]. A write that takes longer than stallLimit is a fault too. Health tries a test write
// every probeInterval, and clears the fault when there is space again. Data that could not be
// written is not in the log: an incomplete entry is removed at once or at the next start.
//
// After a failed sync, or an entry that cannot be read, the state of the disk is unknown. That
// fault lasts until the node is restarted.
package wal
