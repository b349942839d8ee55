// Package kepttest checks that no kind of consumer loses an acknowledged message without being
// told, on a single broker, on three nodes, and on three nodes with a shared store.
package kepttest
