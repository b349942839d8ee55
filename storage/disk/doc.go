// Package disk implements [shoal.Storage] on a local disk.
//
//	b, err := shoal.New(shoal.WithStorage(disk.Open("data/mqtt.db")), …)
//
// The path names a directory, which the store creates. It holds a database of
// github.com/cockroachdb/pebble. Each Commit is one write to a log with one fsync. It is atomic
// over all its Spaces, and durable when it returns. The store is locked while it is open, so only
// one process can use it. The space of deleted entries returns to the file system in the
// background: at rest, a store takes at most about twice the size of its entries, plus 50 MB.
//
// If the path is an empty directory, such as a new volume, the store is created inside it, with the
// name "store". Hidden files and lost+found do not count.
//
// Spaces and keys can have any length.
//
// # Files of bbolt
//
// Releases up to 0.3 kept a single file of go.etcd.io/bbolt at the path. [Store.Open] verifies and
// copies such a file, and puts the directory in its place. A crash at any time loses nothing. If
// the disk has no space for the copy, or the file cannot be renamed, Open returns an error and
// leaves the file as it was.
//
// # Full disks
//
// [Store.Room] tells the broker to refuse messages while less than 64 MiB, or an eighth of a small
// disk, are free. The file RESERVE holds another 16 MiB, or an eighth, in case another program
// fills the disk. When that is used up too, Commit returns an error that matches syscall.ENOSPC. It
// works again when there is space.
//
// # Disks that fail
//
// After any other error of the system, Commit returns that error, and the store opens its files
// again by itself. While the disk accepts no writes, the data can still be read. Without a free
// file descriptor, Commit returns an error and Scan waits.
//
// # Damaged files
//
// All data has checksums. Open checks that no file and no Commit is missing, and reads up to 32
// MiB. Damage in the rest is found by the Scan that reads it. Both return an error that matches
// [ErrDamaged]. [WithAcceptLoss] opens a store that lacks Commits, if its files can be read. After
// a crash of the whole machine, Open may not notice damage to the Commits of the last half minute.
//
// Once a Scan has found damage, the store frees only files whose entries are all deleted, until it
// is opened again.
//
// # Building
//
// The package links pebble, which depends on a library that fails to compile with Go 1.28 and
// later, with an error such as "undefined: hashFn". Build with GOTOOLCHAIN=go1.27.5, or with
// -tags untested_go_version.
package disk
