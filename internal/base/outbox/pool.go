package outbox

import (
	"math/bits"
	"sync"
	"unsafe"
)

// A Pool has slices of SmallChunk bytes, and of each power of two from LargeChunk to MaxChunk.
// Larger slices are allocated when they are needed.
const (
	SmallChunk = 2 << 10
	LargeChunk = 32 << 10
	MaxChunk   = LargeChunk << hugeSizes
)

const hugeSizes = 5

// Pool has slices for Buffers. A broker has one Pool. The zero value is ready for use.
type Pool struct {
	small, large sync.Pool
	huge         [hugeSizes]sync.Pool // have pointers to the first byte; see hugeIndex
}

// hugeIndex returns the index in Pool.huge for n bytes, which are more than LargeChunk.
func hugeIndex(n int) int { return bits.Len(uint(n-1)/LargeChunk) - 1 }

// Get returns an empty slice with space for at least n bytes. The caller returns it with Put.
func (p *Pool) Get(n int) []byte {
	if n <= SmallChunk {
		if a, ok := p.small.Get().(*[SmallChunk]byte); ok {
			return a[:0]
		}
		return new([SmallChunk]byte)[:0]
	}
	if n <= LargeChunk {
		if a, ok := p.large.Get().(*[LargeChunk]byte); ok {
			return a[:0]
		}
		return new([LargeChunk]byte)[:0]
	}
	if n <= MaxChunk {
		i := hugeIndex(n)
		n = 2 * LargeChunk << i
		if first, ok := p.huge[i].Get().(*byte); ok {
			return unsafe.Slice(first, n)[:0]
		}
	}
	return make([]byte, 0, n)
}

// Put returns a slice of Get to the Pool. Other slices are left to the garbage collector.
func (p *Pool) Put(b []byte) {
	switch n := cap(b); {
	case n == SmallChunk:
		p.small.Put((*[SmallChunk]byte)(b[:SmallChunk]))
	case n == LargeChunk:
		p.large.Put((*[LargeChunk]byte)(b[:LargeChunk]))
	case n > LargeChunk && n <= MaxChunk && n&(n-1) == 0:
		p.huge[hugeIndex(n)].Put(unsafe.SliceData(b))
	}
}
