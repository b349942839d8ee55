//go:build !race

package parsertest

const countsAllocations = true
