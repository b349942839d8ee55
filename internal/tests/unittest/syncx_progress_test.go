package unittest

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

func TestProgress(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		after := rng.Uint64N(10)
		p := syncx.ProgressAfter(after)
		open := make(map[uint64]bool)
		for range 200 {
			if k := rng.IntN(20); k == 0 {
				p.Skip(p.Last() + rng.Uint64N(3))
			} else if k < 10 {
				open[p.Begin()] = true
			} else if p.Last() > 0 {
				n := 1 + rng.Uint64N(p.Last())
				require.Equal(t, open[n], p.Finish(n))
				delete(open, n)
			}
			through := after
			for through < p.Last() && !open[through+1] {
				through++
			}
			require.Equal(t, through, p.Through())
			require.Len(t, p.Open(), len(open))
			for i, n := range p.Open() {
				require.True(t, open[n])
				require.True(t, i == 0 || p.Open()[i-1] < n)
			}
		}
	}
}

// Work that finishes in order needs no more memory for each piece, however much there is.
func TestFinishedPiecesNeedNoMemory(t *testing.T) {
	var p syncx.Progress
	stuck := p.Begin()
	for range 100_000 {
		p.Finish(p.Begin())
	}
	require.Equal(t, []uint64{stuck}, p.Open())
	require.Less(t, cap(p.Open()), 1000)
}
