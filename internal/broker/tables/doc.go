// Package tables is what shoal.Table does with the state of package table. It reads when this node
// is up to date, stores or replicates a write, and waits for the watchers of all nodes.
//
// A single broker keeps the records in the Space kv.SpaceTables. In a cluster they are in the
// replicated log and its snapshots, and persist.Mirror copies them to a shared store.
package tables
