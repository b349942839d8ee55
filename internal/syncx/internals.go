package syncx

// Active returns the number of operations in progress. It is for tests.
func (g *InFlight) Active() int64 { return g.active[0].Load() + g.active[1].Load() }
