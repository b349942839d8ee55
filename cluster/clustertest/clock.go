package clustertest

import (
	"sync/atomic"
	"time"
)

// SetClock changes the clock of a node by the given offset to the clock of the test. An offset
// of 0 corrects it. Timeouts and other durations are not affected, but a forward jump ends the
// node's lease until the next renewal.
func (c *Cluster) SetClock(i int, offset time.Duration) {
	c.nodes[i].wall.offset.Store(int64(offset))
}

// wall is the clock of a node.
type wall struct{ offset, suspended atomic.Int64 }

// read is an clock.Simulation.
func (w *wall) read() (ahead, suspended time.Duration) {
	suspended = time.Duration(w.suspended.Load())
	return time.Duration(w.offset.Load()) + suspended, suspended
}
