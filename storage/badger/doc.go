// Package badger implements [shoal.Storage] in a local directory, with
// github.com/dgraph-io/badger/v4.
//
//	b, err := shoal.New(shoal.WithStorage(badger.Open("data/mqtt")), …)
//
// badger appends its changes to log files and merges them in the background. storage/disk needs
// less memory and less free space.
//
// A Commit is atomic over all its Spaces, and durable when it returns. The directory is locked
// while it is open, so only one process can use it. Spaces and keys can have any length. The
// store uses about 200 MiB of memory at most, whatever its size.
//
// # Space
//
// The store reclaims space by merging its tables and rewriting the logs that are half empty. It
// does so when at least 32 MiB have been deleted, and the deleted data amounts to what remains in
// its tables, or to four times that in its logs. Commits and reads wait for the first step, for at
// most a twentieth of the time. The newest log, with up to 65,536 values or 256 MiB, stays until it
// is full. On Linux, the store advises the kernel not to read ahead in the newest logs, or each
// small Commit would write up to some megabytes. That needs /proc.
//
// # Damaged files
//
// [Store.Open] verifies the checksums of the first 64 MiB of tables, and the store verifies the
// rest while it runs. Open also knows how many Commits have returned. If files are damaged,
// truncated or missing, it returns an error that matches [ErrDamaged]. [WithAcceptLoss] opens the
// remaining data, if it is readable. After a crash of the whole machine, the number of Commits may
// be half a minute old, and Open may not notice that the newest ones are missing.
//
// # Full disks
//
// badger writes through memory-mapped files, so a full disk would end the process. Therefore the
// store keeps 256 MiB free, or a quarter of a smaller disk; see [WithReserve]. A little before
// that, [Store.Room] tells the broker to refuse messages. Only small Commits may use a part of the
// reserve; others return an error that matches [ErrDiskFull]. While less than 8 GiB are free, the
// file RESERVE holds up to 128 MiB in case another program fills the disk. The process may still
// end then, but no Commit that has returned is lost.
package badger
