package dedup

import (
	"sync/atomic"
)

// A logical time orders the events of one node relative to the replicated log, and relative to each
// other. Its upper bits are the number of commands of the log that the node had applied, which
// means the same on all nodes. Its lower bits number the events on the node since the last command.
// The times of one node grow, and no two are the same. Times of two nodes compare by the number of
// commands that these nodes had applied.
//
// Exchanges are told apart by the times at which they started, and the end of an exchange names the
// time up to which it holds. So the end of an exchange, which may be committed long after it was
// proposed, never ends the next exchange with the same packet identifier.

// timeShift is the number of lower bits, for the events between two commands.
const timeShift = 20

// TimeAfter returns the first logical time of a node that has applied this number of commands.
func TimeAfter(applied uint64) uint64 { return applied << timeShift }

// Clock generates the logical times of one node.
type Clock struct {
	applied func() uint64
	last    atomic.Uint64
}

// NewClock returns a Clock for a node; applied returns how many commands it has applied.
func NewClock(applied func() uint64) *Clock { return &Clock{applied: applied} }

// Next returns a logical time that is greater than all that it has returned before.
func (c *Clock) Next() uint64 {
	for {
		last := c.last.Load()
		now := max(last+1, TimeAfter(c.applied()))
		if c.last.CompareAndSwap(last, now) {
			return now
		}
	}
}

// Reset forgets the earlier times, after the count of commands has started
// again.
func (c *Clock) Reset() { c.last.Store(0) }
