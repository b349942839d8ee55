// Package spool writes queues to a store so that they can be read again page by page, and stores a
// body once however many sessions wait for it.
//
// In the Storage of a single broker, an entry is a record under the key "q" + number in the Space
// of its session. A body that several entries share is under the ID of its message in
// kv.SpaceBodies. It is written before the first of them and deleted after the last. The references
// are counted in memory only, and again after each start; see [Uncounted].
//
// A node with sessions in the replicated log has [Runs] on its disk, which a [Writer] fills from
// the replicated state.
//
// Package session decides which entries are in memory, and the engine when they are read.
package spool
