package clustertest

import (
	"context"
	"sync"
	"testing/synctest"
	"time"
)

// DefaultTimeLimit is the default of [WithTimeLimit]. With virtual time, an idle cluster of
// three nodes needs about ten seconds for it.
const DefaultTimeLimit = 30 * time.Minute

// WithTimeLimit sets how long the test may take, measured by its own clock, which is virtual
// with synctest. After that time the cluster fails the test and stops all nodes, so that calls
// that wait for them return an error. Default [DefaultTimeLimit].
func WithTimeLimit(d time.Duration) Option { return func(o *options) { o.limit = d } }

// expire ends a test that waits for something that never happens. Without it, the test would run
// until the timeout of go test: the nodes always have timers, so time in a bubble never stands
// still.
func (c *Cluster) expire() {
	c.t.Errorf("clustertest: the test has not ended after %v of its own clock, so it probably waits for something that never happens. All nodes are stopped now; WithTimeLimit allows more time",
		c.opts.limit)
	c.mu.Lock()
	nodes := c.nodes
	c.mu.Unlock()
	var wg sync.WaitGroup
	for _, n := range nodes {
		if b := n.Broker(); b != nil {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				_ = b.Shutdown(ctx)
			})
		}
	}
	wg.Wait()
}

// inBubble reports whether the caller is in a bubble of testing/synctest.
func inBubble() (is bool) {
	defer func() { is = recover() == nil }() // outside of one Wait panics
	synctest.Wait()
	return true
}
