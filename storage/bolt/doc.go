// Package bolt implements [shoal.Storage] in a single local file, with go.etcd.io/bbolt.
//
//	b, err := shoal.New(shoal.WithStorage(bolt.Open("data/mqtt.db")), …)
//
// Each Commit is one transaction with one fsync. It is atomic over all its Spaces, and durable
// when it returns. Many operations in one Commit cost little more than one. The file is locked
// while it is open, so only one process can use it. It grows as needed, and reuses the space of
// deleted entries. When at most an eighth and 32 MiB of a large file are in use, a Commit replaces
// it by a compact copy, except on Windows.
//
// Spaces and keys can be longer than bbolt allows, at least 65,535 bytes.
//
// # Damaged files
//
// [Store.Open] reads the whole file and verifies its checksums. If data is missing or damaged,
// Open returns an error that matches [ErrDamaged]. This includes a damaged first page, because
// the last Commit may then be missing. [WithAcceptLoss] opens the file nevertheless, if bbolt
// can read it.
//
// The file is mapped into memory while it is open. If it is damaged during that time and bbolt
// panics, Commit and Scan return ErrDamaged as well, and so do all further calls. bbolt's list
// of free pages is not protected by a checksum.
package bolt
