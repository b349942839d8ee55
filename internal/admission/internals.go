package admission

// The white-box tests of package node put a node into states that no sequence of calls reaches
// reliably. This file opens to them what other code must not touch; a test in repotest fails if
// anything but a test calls Internals or Build.

// BanListInternals are the private parts of a BanList.
type BanListInternals struct {
	Bits map[int]int
}

// Internals is for tests only.
func (l *BanList) Internals() BanListInternals {
	return BanListInternals{
		Bits: l.bits,
	}
}
