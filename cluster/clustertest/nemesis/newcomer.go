package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/internal/store/lease"
)

// newcomer is a node that starts while the others cannot write to the store, or use another
// primary.
type newcomer struct {
	runs []life // it crashes after each but the last
	// unseen is set if the others do not even read the store meanwhile, and so miss that it has
	// lost data.
	unseen bool
}

// life is one run of a newcomer's process.
type life struct {
	clock, lasts time.Duration // clock is the offset of its clock
}

// newcomerOf returns the newcomer of a step, which follows from that step alone.
func newcomerOf(s Step, with companion) newcomer {
	rng := rand.New(rand.NewPCG(uint64(s.After), uint64(s.For)))
	n := newcomer{unseen: rng.IntN(2) == 0}
	clocks := []time.Duration{0, -time.Minute, -time.Hour, -365 * 24 * time.Hour, time.Hour}
	next := life{clock: clocks[rng.IntN(len(clocks))], lasts: 2 * time.Second}
	crashes := rng.IntN(3)
	if with == startsAlone {
		next.lasts += lease.Duration + time.Second // so that each run founds a cluster
		if rng.IntN(3) == 0 {
			crashes = 9 + rng.IntN(10) // up to more clusters than the store lists
		}
	}
	for range crashes + 1 {
		n.runs = append(n.runs, next)
		if rng.IntN(4) == 0 {
			next.clock = clocks[rng.IntN(len(clocks))]
		}
	}
	return n
}

// run starts the node, and returns while its last run goes on.
func (n newcomer) run(ctx context.Context, f *faults, node int) {
	c := f.c.(*simulated).c
	f.rec.Fault("newcomer", "", fmt.Sprint(len(n.runs)-1, " crashes, the first clock is off by ", n.runs[0].clock))
	for i, r := range n.runs {
		if i > 0 {
			c.Kill(node)
		}
		c.SetClock(node, r.clock)
		c.StartAgain(node)
		sleep(ctx, r.lasts)
	}
}
