package faults

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
)

// OnWall is an optional interface of a cluster's Network, for tests in which the clock of a node is
// wrong, or its machine is suspended. Only this module can refer to it.
type OnWall interface{ Clocks() clock.Simulation }

// SimulationOf returns the simulated clocks of a node with this Network, or nil.
func SimulationOf(network any) clock.Simulation {
	if n, ok := network.(OnWall); ok {
		return n.Clocks()
	}
	return nil
}

// Wall returns the time of the wall clock for a node with this Network.
func Wall(network any) time.Time {
	if clocks := SimulationOf(network); clocks != nil {
		ahead, _ := clocks()
		return time.Now().Add(ahead).Round(0)
	}
	return time.Now()
}
