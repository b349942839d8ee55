// Package parsertest gives a fuzz target a cap on allocations, and turns its seeds into a property
// test.
//
// The seeds of fuzz targets run one at a time, after all tests of their package. So they need no
// process of their own to count allocations.
package parsertest

import (
	"bytes"
	"flag"
	"hash/crc32"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
)

// Limits say how many bytes a parser may allocate for an input, including its garbage.
type Limits struct {
	Fixed, PerByte int
	// Variants is the number of changed copies of each seed that go test tries.
	Variants int
}

// longestRepetition is the most bytes that a variant gains at once. The fuzzer itself prefers short
// inputs, which do not show what grows faster than the input.
const longestRepetition = 16 << 10

// Check calls parse with data and with variants of it, and fails if a call allocates too much. The
// variants depend only on data, so an input that the fuzzer has saved repeats its failure.
func (l Limits) Check(t *testing.T, data []byte, parse func(data []byte)) {
	t.Helper()
	l.checkOne(t, data, parse)
	r := rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE(data)), 0))
	variants := l.Variants
	if isChosen := r.IntN(16) == 0; flag.Lookup("test.fuzz").Value.String() != "" {
		if !isChosen {
			return
		}
		variants = 1
	}
	for range variants {
		variant := data
		for range 1 + r.IntN(3) {
			variant = change(r, variant)
		}
		l.checkOne(t, variant, parse)
	}
}

func (l Limits) checkOne(t *testing.T, data []byte, parse func([]byte)) {
	t.Helper()
	passed := false
	defer func() {
		if !passed {
			t.Logf("the input has %d bytes: %.2000q", len(data), data)
		}
	}()
	limit := uint64(l.Fixed) + uint64(l.PerByte)*uint64(len(data))
	var before, after runtime.MemStats
	for range 3 { // a first call fills caches, and earlier tests may have left goroutines
		input := slices.Clone(data)
		runtime.ReadMemStats(&before)
		parse(input)
		runtime.ReadMemStats(&after)
		passed = !CountsAllocations || after.TotalAlloc-before.TotalAlloc <= limit
		if passed {
			return
		}
	}
	t.Fatalf("%d bytes were allocated; the limit is %d", after.TotalAlloc-before.TotalAlloc, limit)
}

// marks have a meaning in the formats of text, or make a length of a binary format large.
const marks = "\x00\x7f\x80\xff\n\t \"'\\#+/$%*&:,;-=?[]{}()09"

// change returns a copy of data with one change.
func change(r *rand.Rand, data []byte) []byte {
	from := r.IntN(len(data) + 1)
	to := from + r.IntN(min(len(data)-from, 1<<r.IntN(8))+1)
	piece := data[from:to]
	mark := []byte{marks[r.IntN(len(marks))]}
	switch r.IntN(6) {
	case 0:
		return data[:from]
	case 1:
		piece = nil
	case 2:
		piece = bytes.Repeat(mark, len(piece))
	case 3:
		piece = slices.Concat(mark, piece)
	case 4: // whole lines, which keeps most files valid
		from = bytes.LastIndexByte(data[:from], '\n') + 1
		to += bytes.IndexByte(data[to:], '\n') + 1
		piece = data[from:to]
		fallthrough
	default:
		piece = bytes.Repeat(piece, r.IntN(longestRepetition/max(1, len(piece))+1))
	}
	return slices.Concat(data[:from], piece, data[to:])
}
