// Package lease decides which cluster may use a shared store.
//
// # The rule
//
// A cluster that still has its majority ends only for a successor: a cluster that started with this
// cluster's last confirmed write. Any other cluster is a stranger. Of two strangers, the one that
// has run for a shorter time gives way. The other one takes the store back: it starts a generation
// above that of the stranger, which raises all its fences, and it writes its data again.
//
// Strangers exist because a store is not one server that never goes back. It may restart empty,
// return to an older copy, or have two primaries for a while. A cluster can then be founded on data
// that lacks what a working cluster has acknowledged.
//
// # The lease
//
// Each node has a Record in the store, which it writes every second. The nodes of the living
// cluster count their renewals of the lease in it. Another cluster may start when it has watched
// all these counts stand still for Duration, or when the nodes have deleted their records. It gets
// the next generation, which is the upper part of its fences.
//
// A store has no operation that compares and swaps. So a node always writes its own record first,
// and then reads all records. Of two nodes that do so at the same time, at least one sees the
// other. A node that wants to start a cluster writes a claim, and withdraws it if it then sees
// another claim or a renewal. A node that renews the lease and then sees a claim has not renewed
// it.
//
// # Confirmed writes
//
// A node numbers its renewals. It also numbers the commits of its sessions, and each commit stores
// its number together with its data. A renewal is confirmed if the read after it shows no other
// cluster. A commit is confirmed if the node holds the lease when the store has answered (see
// Gate), and only then is a message acknowledged. The founder of a cluster copies the last numbers
// of each node into the Holder, after its claim and before it reads any data. It also keeps the
// numbers that the Holder before it had, for up to 16 clusters.
//
// When a cluster finds another Holder in the store, each of its members that has confirmed a write
// looks for its numbers there. It objects if they are smaller than its own, or are missing. The
// Holder is a successor if nobody objects, and its generation is not below that of the cluster.
//
// # Why that is safe
//
// A stranger is not taken for a successor. Suppose that a node has confirmed a write, and that a
// founder has read a store which lacks that write. A store loses only the end of its history, so it
// also lacks the number of that write, and all later numbers. The Holder therefore has a smaller
// number or none, and so has each Holder that follows it. The node objects in both cases. It could
// have stored a greater number after the loss. But it reads its numbers before each renewal, so it
// knows of the loss, and it then objects to every Holder until it has written its data again.
//
// A successor is not taken for a stranger. Suppose that the store has lost nothing. A node confirms
// a write only within Duration of the start of a confirmed renewal. The founder has watched that
// renewal for Duration before it read the numbers. So it has read the number of each confirmed
// write, and nobody objects for as long as the Holder lists these numbers. When the list is full, a
// founder removes the earliest cluster that has not renewed the lease more often than a later one,
// or else the earliest of all.
//
// Of two strangers, the one that has run longer stays. Each node counts the age of its cluster, and
// writes it with each renewal. The displaced cluster compares its own age with the last one of the
// holder. It takes the store back if its own is greater, or if the holder has not renewed the lease
// for Duration. It gives way only after it has seen the holder renew the lease.
//
// Two strangers do not take the store from each other forever. The age in the records of a living
// holder is outdated by less than Duration. A holder that has taken the store back counts as older
// by Duration. So once each of them has taken it back, only the one that is truly older does so
// again.
//
// A replica can always join the winner. Its log indexes must keep growing, so it needs a generation
// above its last one. Its record has that last generation, and the winner raises its own above all
// that it sees.
//
// # A single broker
//
// Each run of a broker without a cluster is a new cluster of one node; see Single. Its commits have
// no fences, so one that was already on its way when the lease ended may still reach the store.
//
// # What the proof relies on
//
//   - The store applies a commit as a whole, and a read shows all that it has confirmed before.
//   - All machines measure durations alike, and notice a suspend (clock.Uptime).
//   - The random numbers that name runs and clusters do not repeat. For named nodes, that is the
//     random part of Cluster.Founded.
//   - A member that has confirmed a write keeps it in memory, and answers within two seconds when
//     another member asks for its objection. One that was killed or evicted objects no more.
//
// It does not rely on the time of day. That has only these uses:
//
//   - It orders two strangers if the holder is from before level 9, and so tells no age.
//   - It tells an emptied store from that of another cluster, if the names of the clusters differ
//     (see isOwnStore). If the founder's clock is behind, the working cluster waits for an
//     operator. If it is ahead, a store that started within that time is taken for an emptied one.
//   - It is the lower part of the Fence for the Holder, and the Fence for deleting the Spaces of a
//     replica. A node whose clock is behind may have to leave these writes to another node.
//
// # Limits
//
// What a stranger has acknowledged is lost when it gives way. That also happens to a successor, if
// the Holder no longer lists a cluster that has been cut off from the store all along. A store with
// shards has no commit that is atomic across them, so only the renewals are numbered there. The
// same numbers then describe only the shard with the lease, and only to within a second.
//
// # Records
//
//	Space "cluster"  key "generation"  → the generation
//	                 key "leased"      → the last generation that has had a lease
//	                 key "node/RUN"    → a Record
//	                 key "commits/RUN" → the number of that node's last commit
//	                 key "holder"      → the Holder
//	                 key "level"       → the format level; see kv.LevelKey
//	                 key "name"        → the name of the cluster, if it has one
//	                 key "mark/NUMBER" → nothing; see mark.go
//	                 key "keep-log"    → anything that an operator writes
//	                 key "room"        → the space for queues; see kv.RoomOp
//	                 key "runs"        → the runs of the store's servers; see runs.go
//
// The keys "leased" and "node/RUN" exist from format level 7 on. The next three keys, and the end of
// a Record, exist from level 8 on. The next two keys, and the age in a Record, exist from level 9
// on, and "runs" from level 10 on, in a cluster from level 11 on, like "room".
// Earlier versions ignore what they do not know.
package lease
