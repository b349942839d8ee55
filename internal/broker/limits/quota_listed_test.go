package limits

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestListAndPartsCountAsTheLongestOfThem(t *testing.T) {
	var accounts Accounts
	accounts.Init()
	a := accounts.Open("tenant")
	random := rand.New(rand.NewPCG(1, 2))
	var sizes [5]int // the list, and the sessions
	for range 5000 {
		i, size := random.IntN(len(sizes)), random.IntN(1<<random.IntN(31))
		if i == 0 {
			a.resizeList(int64(size))
		} else {
			a.resizePart(partOf(sizes[i]), partOf(size))
		}
		sizes[i] = size
		longest := int64(slices.Max(sizes[:]))
		require.LessOrEqual(t, a.Listed(), longest)
		require.GreaterOrEqual(t, a.Listed(), longest-longest/64)
		require.Equal(t, a.Listed(), accounts.Whole.Used(QueuedBytes))
	}
}
