package limits

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func limits(k Resource, n int64) (l Quota) {
	l[k] = n
	return l
}

func TestPartsCountForTheWhole(t *testing.T) {
	var b Accounts
	b.Init()
	b.Set(limits(Sessions, 5))
	x, y := b.Open("x"), b.Open("y")
	require.True(t, x.Take(Sessions, 3))
	require.False(t, x.takeUpTo(Sessions, 3), "the part has no more")
	require.True(t, y.Take(Sessions, 2))
	require.False(t, y.Room(Sessions, 1))
	require.False(t, y.Take(Sessions, 1), "the whole has no more")
	require.EqualValues(t, 2, y.Used(Sessions), "what was refused is not counted anywhere")
	require.EqualValues(t, 5, b.Whole.Used(Sessions))
	require.EqualValues(t, 1, x.Refused(Sessions))
	require.EqualValues(t, 2, b.Whole.Refused(Sessions))
	y.Add(Sessions, 4)
	require.EqualValues(t, 9, b.Whole.Used(Sessions),
		"what is there already is counted, whatever the limits say")
	x.Add(Sessions, -3)
	require.True(t, x.Take(Subscriptions, 1000), "another kind")
	require.True(t, x.Take(Sessions, 0))
}

func TestAccountsLastAsLongAsTheyAreUsed(t *testing.T) {
	var b Accounts
	b.Init()
	require.Same(t, &b.Whole, b.Open(""))
	b.Close(&b.Whole)
	x := b.Open("x")
	require.Same(t, x, b.Open("x"))
	b.Close(x)
	require.Same(t, x, b.Open("x"))
	b.Close(x)
	require.Equal(t, 1, b.Parts())
	b.Close(x)
	require.Zero(t, b.Parts())
}

func TestNoLimitIsPassedByManyAtOnce(t *testing.T) {
	var b Accounts
	b.Init()
	b.Set(limits(RetainedBytes, 1000))
	var wg sync.WaitGroup
	var mu sync.Mutex
	taken := 0
	for range 8 {
		wg.Go(func() {
			for range 1000 {
				if b.Whole.Take(RetainedBytes, 1) {
					mu.Lock()
					taken++
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	require.Equal(t, 1000, taken)
	require.EqualValues(t, 7000, b.Whole.Refused(RetainedBytes))
}

func TestKindsHaveNames(t *testing.T) {
	for k := range Resource(Resources) {
		require.NotEmpty(t, k.String())
	}
}

// New limits apply at once, also to existing accounts. What was used before remains.
func TestSet(t *testing.T) {
	var b Accounts
	b.Init()
	part := b.Open("a")
	require.True(t, part.Take(Sessions, 4))
	b.Set(limits(Sessions, 3))
	require.False(t, part.Take(Sessions, 1))
	require.EqualValues(t, 4, part.Used(Sessions))
	b.Set(limits(Sessions, 10))
	require.True(t, part.Take(Sessions, 6))
	require.False(t, part.Take(Sessions, 1))
}
