package session

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIDSetAgreesWithAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var set idSet
	model := make(map[uint16]bool)
	for range 20_000 {
		id := uint16(random.IntN(6)*13_090 + random.IntN(86)) // up to 65,535
		require.Equal(t, model[id], set.has(id))
		if random.IntN(3) == 0 {
			require.Equal(t, !model[id], set.add(id))
			model[id] = true
		} else {
			require.Equal(t, model[id], set.remove(id))
			delete(model, id)
		}
	}
	require.Equal(t, slices.Sorted(maps.Keys(model)), set.all())
	for id := range model {
		set.remove(id)
	}
	require.Equal(t, idSet{blocks: []idBlock{}}, set)
}
