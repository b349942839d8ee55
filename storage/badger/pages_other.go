//go:build !linux

package badger

// smallPages is needed only on Linux.
type smallPages struct{}

func (*smallPages) advise(string) {}
