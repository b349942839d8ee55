package chunks

import (
	"encoding/binary"
	"slices"
	"strings"
)

// maxBlock is the number of chunks in a block.
const maxBlock = 128

// block has consecutive chunks. A snapshot may share it, unless it has the generation of its Map.
type block struct {
	chunks     []string
	generation uint64
	// bound is greater than the keys of the earlier blocks, and not greater than a key of this
	// block. The bound of the first block is not used.
	bound string
	// The first key of each chunk starts with prefix, and abbreviated has the next eight bytes. A
	// search compares those, since the chunks of a large Map are not in the processor's cache.
	prefix      string
	abbreviated []uint64
}

// newBlock copies the list of chunks.
func newBlock(chunks []string, generation uint64) block {
	bound := strings.Clone(firstKey(chunks[0]))
	b := block{chunks: slices.Clone(chunks), generation: generation, bound: bound}
	b.abbreviateAll()
	return b
}

// abbreviate returns a number that is not greater than the number of any greater text.
func abbreviate(text string) uint64 {
	var first [8]byte
	copy(first[:], text)
	return binary.BigEndian.Uint64(first[:])
}

func (b *block) abbreviateAll() {
	first, last := firstKey(b.chunks[0]), firstKey(b.chunks[len(b.chunks)-1])
	n := 0
	for n < len(first) && first[n] == last[n] {
		n++
	}
	b.prefix = strings.Clone(first[:n])
	b.abbreviated = make([]uint64, len(b.chunks))
	for i, chunk := range b.chunks {
		b.abbreviated[i] = abbreviate(firstKey(chunk)[n:])
	}
}

// find returns the last chunk whose first key is not greater than key, or else 0. It first tries
// the chunk at the index likely, if there is one.
func (b *block) find(key string, likely int) int {
	low, high := 0, len(b.chunks)-1
	rest, hasPrefix := strings.CutPrefix(key, b.prefix)
	switch {
	case high == 0 || !hasPrefix && key < b.prefix:
		return 0
	case !hasPrefix:
		return high
	}
	wanted := abbreviate(rest)
	isNotAfter := func(i int) bool {
		first := b.abbreviated[i]
		return first < wanted || first == wanted && firstKey(b.chunks[i]) <= key
	}
	if likely <= high && isNotAfter(likely) {
		if likely == high || !isNotAfter(likely+1) {
			return likely
		}
		low = likely + 1
	}
	for low < high {
		if mid := (low + high + 1) / 2; isNotAfter(mid) {
			low = mid
		} else {
			high = mid - 1
		}
	}
	return low
}

// replace replaces the chunks from i to j, as slices.Replace does.
func (b *block) replace(i, j int, chunks []string) {
	b.chunks = slices.Replace(b.chunks, i, j, chunks...)
	abbreviated := make([]uint64, 0, 4)
	for _, chunk := range chunks {
		rest, hasPrefix := strings.CutPrefix(firstKey(chunk), b.prefix)
		if !hasPrefix {
			b.abbreviateAll()
			return
		}
		abbreviated = append(abbreviated, abbreviate(rest))
	}
	b.abbreviated = slices.Replace(b.abbreviated, i, j, abbreviated...)
}
