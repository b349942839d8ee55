package limits

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// A broadcast is stored once, whether it waits in the list or sessions have taken it from there. So
// the list of an account and the parts that its sessions have taken count as one queue, which is as
// long as the longest of them. Parts with different messages therefore count too little.

// Part is the size of what one session has taken from the list. It is rounded down by less than
// 1/64, so that an account has few different ones.
type Part uint16

const partBits = 7

// partOf rounds a number of bytes.
func partOf(bytes int) Part {
	n := uint64(max(0, bytes))
	shift := uint64(max(0, bits.Len64(n)-partBits))
	return Part(shift<<partBits | n>>shift) //nolint:gosec // it has 13 bits
}

// Bytes returns the rounded size.
func (p Part) Bytes() int64 { return int64(p%(1<<partBits)) << (p >> partBits) }

// listedCounts is the part of an Account for that queue.
type listedCounts struct {
	listed atomic.Int64 // changes with mu held

	mu      sync.Mutex
	list    int64
	parts   map[Part]int // the number of sessions with each size
	largest Part
}

// Listed returns the bytes that the list and the parts count together.
func (a *Account) Listed() int64 { return a.listed.Load() }

// resizeList sets the bytes in the list.
func (a *Account) resizeList(bytes int64) {
	c := &a.listedCounts
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = bytes
	a.countListed()
}

// resizePart counts the change of a session's part.
func (a *Account) resizePart(from, to Part) {
	if from == to {
		return
	}
	c := &a.listedCounts
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.parts == nil {
		c.parts = make(map[Part]int)
	}
	if to != 0 {
		c.parts[to]++
	}
	c.parts[from]--
	if c.parts[from] <= 0 {
		delete(c.parts, from)
	}
	c.largest = max(c.largest, to)
	if c.parts[c.largest] == 0 {
		c.largest = 0
		for p := range c.parts {
			c.largest = max(c.largest, p)
		}
	}
	a.countListed()
}

// countListed is called with listedCounts.mu held.
func (a *Account) countListed() {
	c := &a.listedCounts
	now := max(c.list, c.largest.Bytes())
	if before := c.listed.Swap(now); before != now {
		a.Resize(before, now)
	}
}
