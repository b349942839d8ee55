package spool

// A start reads the entries that were recent when the last snapshot was taken, and those that have
// come since, however long ago that was. So a node takes another snapshot when most of them have
// ceased to be recent.

// startCost has the size of these entries.
type startCost struct {
	recent [2]int64 // written in this period, and in the one before
	old    int64    // no longer recent
	taken  int64    // the part of old that the snapshot which is being written knows of
}

func (c *startCost) nextPeriod() {
	c.old += c.recent[1]
	c.recent = [2]int64{0, c.recent[0]}
}

func (c *startCost) isMostlyOld() bool {
	return c.old >= max(2*DefaultRoundBytes, 3*(c.recent[0]+c.recent[1]))
}
