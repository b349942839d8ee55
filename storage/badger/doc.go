// Package badger implements [shoal.Storage] in a local directory, with
// github.com/dgraph-io/badger/v4.
//
//	b, err := shoal.New(shoal.WithStorage(badger.Open("data/mqtt")), …)
//
// Compared with storage/bolt, a Commit is cheaper when the store is large and many sessions
// change at the same time, and the space of deleted entries is returned to the file system.
// badger appends its changes to log files and merges them in the background.
//
// A Commit is atomic over all its Spaces, and durable when it returns. The directory is locked
// while it is open, so only one process can use it. Spaces and keys can have any length. The
// store uses about 200 MiB of memory at most, whatever its size.
//
// # Space
//
// After 32 MiB of values have been deleted, the store merges its tables and rewrites the logs that
// are half empty. Commits and reads wait for the first step, for at most a twentieth of the time.
// The newest log, with up to 65,536 values or 256 MiB, stays until it is full.
//
// # Damaged files
//
// [Store.Open] reads all tables and verifies their checksums. It also knows how many Commits
// have returned. If files are damaged, truncated or missing, it returns an error that matches
// [ErrDamaged]. [WithAcceptLoss] opens the remaining data, if it is readable. After a crash of
// the whole machine, the number of Commits may be half a minute old, and Open may not notice
// that the newest ones are missing.
//
// # Full disks
//
// badger writes through memory-mapped files, so a full disk would end the process. Therefore
// Commit returns an error that matches [ErrDiskFull] when less than 256 MiB are free; see
// [WithReserve]. It works again when there is enough space. If other programs fill the disk
// very quickly, the process may still end, but no Commit that has returned is lost.
package badger
