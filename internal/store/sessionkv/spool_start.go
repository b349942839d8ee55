package sessionkv

// A start reads the entries that were reroutable when the last snapshot was taken, and those that
// have come since, however long ago that was. So a node takes another snapshot when most of them
// have ceased to be reroutable.

// startCost has the size of these entries.
type startCost struct {
	reroutable [2]int64 // written in this period, and in the one before
	old        int64    // no longer reroutable
	taken      int64    // the part of old that the snapshot which is being written knows of
}

func (c *startCost) nextPeriod() {
	c.old += c.reroutable[1]
	c.reroutable = [2]int64{0, c.reroutable[0]}
}

func (c *startCost) isMostlyOld() bool {
	return c.old >= max(2*DefaultRoundBytes, 3*(c.reroutable[0]+c.reroutable[1]))
}
