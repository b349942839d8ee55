// Package faults lets tests simulate faults of a node's disk and clock.
package faults

// Disk simulates the behaviour of a disk. Its methods are called concurrently before the real disk
// is used, and may block.
type Disk interface {
	// Write is called before size bytes are written to a file. It returns how many of them fit on
	// the disk, and an error if that is not all.
	Write(size int) (room int, err error)
	// Sync is called before the node waits for the real disk.
	Sync() error
}

// OnDisk is an optional interface of a cluster's Network, for tests in which the disk of a node has
// faults. Only this module can refer to it.
type OnDisk interface{ Disk() Disk }

// DiskOf returns the disk for a node with this Network.
func DiskOf(network any) Disk {
	if n, ok := network.(OnDisk); ok {
		return n.Disk()
	}
	return SoundDisk{}
}

// SoundDisk is a disk without faults.
type SoundDisk struct{}

// Write implements Disk.
func (SoundDisk) Write(size int) (int, error) { return size, nil }

// Sync implements Disk.
func (SoundDisk) Sync() error { return nil }

// Small is an optional interface of a Disk, for tests that need less space than the real disk has.
type Small interface {
	// Space returns how many bytes the disk has at most for the backlog.
	Space() int64
}

// Cache is an optional interface of a Disk, for tests that cut its power. It learns which parts of
// the log's files are only in the cache of the operating system.
type Cache interface {
	// Dirty is called before a file is written from a position on.
	Dirty(path string, from int64)
	// Clean is called when all of a file is on the disk.
	Clean(path string)
}
