// Package persist runs the Storage of a broker, and keeps there what belongs to no session:
// retained messages, wills, delivery locks, bans and tables. The records of sessions are in package
// sessionkv.
//
// The Manager opens, leases and closes the Storage, and restores a single broker from it.
//
// In a cluster this data is in the replicated log. The Mirror copies it to a store that all nodes
// share, so that a new cluster can restore it. The log chooses one node as the writer, and the
// others wait for it. Every node also writes a small record of its own to each shard, the Canary.
// If that is missing or outdated, the shard has lost data.
package persist
