// Package diskstore is the ordered key-value store on a local disk. A single broker uses it through
// storage/disk, and a node of a cluster for its backlog.
//
// A store is a directory of github.com/cockroachdb/pebble, a log-structured merge tree. Values are
// kept apart from the keys, so merging the tables seldom writes them again. The cost of a Commit
// and of Open does not depend on how much is stored, or was stored before.
//
//	FORMAT    the version of this layout
//	COMMITS   the number of the last Commit that has returned; see commits.go
//	LOCK      held by the process that uses the store
//	others    pebble's logs, tables and files of values
//
// reclaim.go gives the space of deleted entries back, filesystem.go and reopen.go handle a disk
// that is full or fails, and values.go damaged files of values.
package diskstore
