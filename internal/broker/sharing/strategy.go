// Package sharing decides which member of a shared subscription gets a message, and whether a
// member has stalled. [Members] applies a Strategy to the members on one node, and package node to
// the nodes.
package sharing

import "math/rand/v2"

// Strategy chooses the member of a shared group that gets a message. See
// shoal.SharedStrategy.
type Strategy byte

// The values of Strategy, which are those of package shoal.
const (
	LocalFirst Strategy = iota
	RoundRobin
	Random
	Sticky
	ByClient
	LeastLoaded
)

// Balances reports whether the strategy passes over members that have stalled. The other strategies
// prefer certain members on purpose.
func (s Strategy) Balances() bool {
	return s == RoundRobin || s == Random || s == LeastLoaded
}

// KeepsOrder reports whether the strategy gives all messages of a publisher to one member.
func (s Strategy) KeepsOrder() bool { return s == Sticky || s == ByClient }

// Chooser applies a strategy for one message.
type Chooser struct {
	Strategy  Strategy
	Publisher string // ClientID
}

// From returns the position, from 0 to n-1, at which to start. turn counts the messages so far.
func (c Chooser) From(n int, turn uint64) int {
	switch c.Strategy {
	case Random, LeastLoaded:
		return rand.IntN(n)
	case Sticky:
		return 0
	case ByClient:
		return int(hashOf(c.Publisher) % uint64(n))
	}
	return int(turn % uint64(n))
}

// hashOf returns the FNV-1a hash, which is the same on every node.
func hashOf(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}
