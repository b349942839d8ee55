// Package hist is a log-linear histogram of durations: constant-time recording,
// fixed memory, relative error below 1/64.
package hist

import "math/bits"

const (
	subBits = 6
	sub     = 1 << subBits
	buckets = (64 - subBits) * sub
)

// Hist counts non-negative values. The zero value is ready to use.
type Hist struct {
	counts [buckets]uint64
	n      uint64
	max    int64
}

func index(v uint64) int {
	if v < 2*sub {
		return int(v)
	}
	shift := bits.Len64(v) - subBits - 1
	return shift*sub + int(v>>shift)
}

// upper returns the largest value that falls into bucket i.
func upper(i int) int64 {
	if i < 2*sub {
		return int64(i)
	}
	shift := i/sub - 1
	return int64(uint64(i%sub+sub+1)<<shift - 1)
}

// Record counts v; a negative v counts as 0.
func (h *Hist) Record(v int64) {
	v = max(v, 0)
	h.counts[index(uint64(v))]++
	h.n++
	h.max = max(h.max, v)
}

// Count returns the number of recorded values.
func (h *Hist) Count() uint64 { return h.n }

// Max returns the largest recorded value.
func (h *Hist) Max() int64 { return h.max }

// Quantile returns a value that the fraction q of all values does not exceed.
func (h *Hist) Quantile(q float64) int64 {
	if h.n == 0 {
		return 0
	}
	rank := uint64(q*float64(h.n) + 0.5)
	rank = min(max(rank, 1), h.n)
	var seen uint64
	for i, c := range &h.counts {
		seen += c
		if seen >= rank {
			return min(upper(i), h.max)
		}
	}
	return h.max
}

// Reset forgets everything.
func (h *Hist) Reset() { *h = Hist{} }

// Sparse is a serialisable form of a Hist.
type Sparse struct {
	Buckets map[int]uint64 `json:"buckets"`
	Max     int64          `json:"max"`
}

// Sparse returns the non-empty buckets.
func (h *Hist) Sparse() Sparse {
	s := Sparse{Buckets: map[int]uint64{}, Max: h.max}
	for i, c := range &h.counts {
		if c > 0 {
			s.Buckets[i] = c
		}
	}
	return s
}

// Merge adds the values of s.
func (h *Hist) Merge(s Sparse) {
	for i, c := range s.Buckets {
		if i >= 0 && i < buckets {
			h.counts[i] += c
			h.n += c
		}
	}
	h.max = max(h.max, s.Max)
}
