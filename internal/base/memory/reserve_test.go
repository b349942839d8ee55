package memory

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReserveEndsWhenObjectsHaveGone(t *testing.T) {
	var live, counted uint64
	b := NewOf(1000, func() uint64 { return live }, func() { counted = live }).
		WithLive(func() uint64 { return counted })
	now := time.Unix(1000, 0)
	live, counted = 700, 700
	b.look(now)
	require.True(t, b.InReserve())
	require.False(t, b.Over())
	require.Zero(t, b.Room(1))

	live = 600 // no collection has seen that yet
	b.look(now.Add(recountInterval))
	require.False(t, b.InReserve())
	live = 400
	require.EqualValues(t, 50, b.Room(50))
	require.EqualValues(t, 250, b.Room(51))
	b.Expect(251)
	b.look(now)
	require.True(t, b.InReserve())

	var none *Budget
	require.False(t, none.InReserve())
	require.Equal(t, int64(math.MaxInt64), none.Room(1))
}
