//go:build race

package parsertest

// With the race detector, a sync.Pool drops items at random, and package regexp then allocates far
// more than in a program.
const countsAllocations = false
