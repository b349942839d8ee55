//go:build linux

package compare

import (
	"fmt"
	"math"
	"slices"
)

// The spreads up to which a figure, and the ratio of cells that run together, need no more runs.
const steadySpread, steadyRatioSpread = 0.1, 0.03

// A summary is the median of the runs of a figure. spread is a share of the median.
type summary struct{ median, spread float64 }

// summarise returns the median, and how far the farthest run is from it. From eight runs on, the
// highest and the lowest are left out, and another two for every three more. With at least five
// runs, the true median then lies within the spread in more than nine of ten cases, whatever the
// distribution.
func summarise(runs []float64) summary {
	v := slices.Sorted(slices.Values(runs))
	n := len(v)
	s := summary{median: (v[(n-1)/2] + v[n/2]) / 2}
	out := max(0, n-5) / 3
	if s.median != 0 {
		s.spread = max(s.median-v[out], v[n-1-out]-s.median) / math.Abs(s.median)
	}
	return s
}

// divide summarises the ratios of two cells that have run together, run by run.
func divide(runs, by []float64) (s summary, ok bool) {
	var ratios []float64
	for i := range min(len(runs), len(by)) {
		if by[i] > 0 {
			ratios = append(ratios, runs[i]/by[i])
		}
	}
	if len(ratios) == 0 {
		return s, false
	}
	return summarise(ratios), true
}

// below reports whether s is less than t by more than their spreads.
func (s summary) below(t summary) bool {
	return s.median+s.spread*math.Abs(s.median) < t.median-t.spread*math.Abs(t.median)
}

// beats reports whether s is better than t by more than their spreads.
func (s summary) beats(t summary, f Figure) bool {
	if f.More {
		return t.below(s)
	}
	return s.below(t)
}

// ratio returns s ÷ t, with ≈ before it if they do not differ by more than their spreads.
func (s summary) ratio(t summary) string {
	if t.median <= 0 {
		return ""
	}
	if s.below(t) || t.below(s) {
		return number(s.median / t.median)
	}
	return "≈ " + number(s.median/t.median)
}

// plusMinus returns the spread as text, rounded up, after a space. A single run has none.
func (s summary) plusMinus() string {
	if s.spread == 0 {
		return ""
	}
	const roundingError = 1e-9
	return fmt.Sprintf(" ±%.0f %%", math.Ceil(100*s.spread-roundingError))
}
