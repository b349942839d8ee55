// Package spool writes the queues of a single broker to its Storage so that they can be read again
// page by page, and stores a body once however many sessions wait for it.
//
// An entry is a record under the key "q" + number in the Space of its session. A body that several
// entries share is under the ID of its message in kv.SpaceBodies. It is written before the first of
// them and deleted after the last. The references are counted in memory only, and again at each
// start.
//
// Package session decides which entries are in memory, and the engine when they are read.
package spool
