// Package storagetest tests implementations of [shoal.Storage]. The test of a driver consists
// mostly of a call of [Run].
//
//	func TestContract(t *testing.T) {
//		storagetest.Run(t, func(_ *testing.T, dir string) shoal.Storage {
//			return mydriver.Open(dir)
//		}, storagetest.Persistent())
//	}
//
// In addition to the documentation of the interface, it requires the following:
//
//   - Keys and Spaces may have up to 65,600 bytes, which is slightly more than a TopicName or a
//     ClientID can have. Values may have more than 1 MB.
//   - Keys may contain any bytes, and Spaces any text. One key or Space may be a prefix of
//     another.
//   - The error for an invalid Op is that of Op.Check or contains the name of its Space, and no
//     operation on that Space is applied.
//   - If the context has ended, the methods return its error (for errors.Is). Scan stops within
//     1,000 entries, for which it has two seconds.
//
// Drivers that write to files should also pass [Crash], [Damage] and [FullDisk]: a killed
// process loses nothing for which Commit has returned, damaged files are detected, and a full
// disk causes an error that disappears when there is space again.
//
// If a driver implements [shoal.FencedStorage] and its method Shared returns true, Run tests
// that interface as well, and [shoal.PagedFencedStorage] if the driver is one and Paged returns
// true.
package storagetest
