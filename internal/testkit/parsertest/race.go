//go:build race

package parsertest

// CountsAllocations is false with the race detector. A sync.Pool then drops items at random, so
// code allocates far more than in a program.
const CountsAllocations = false
