package config

import "github.com/shoalmq/shoal/internal/base/textfile"

// MemoryAuto is the value of limits.memory with which the program uses GOMEMLIMIT, or follows
// the memory of its container or machine.
const MemoryAuto = "auto"

// MemoryBytes returns limits.memory in bytes, or 0 if it is MemoryAuto or empty.
func (l *Loaded) MemoryBytes() int64 {
	n, _ := textfile.Size(l.Limits.Memory) // it was checked
	return n
}
