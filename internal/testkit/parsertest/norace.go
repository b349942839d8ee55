//go:build !race

package parsertest

// CountsAllocations says that a test may limit the bytes that are allocated.
const CountsAllocations = true
