// Package memory implements [shoal.Storage] in memory, for tests and as a reference for other
// drivers.
//
//	b, err := shoal.New(shoal.WithStorage(memory.New()), …)
//
// The entries exist as long as the [Store]. They survive [Store.Close], so that a test can
// restart a broker with the same Store.
//
// A broker that does not need to store anything needs no Storage at all.
package memory
