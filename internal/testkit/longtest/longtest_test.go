package longtest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachTestIsInOneShare(t *testing.T) {
	used := make(map[int]bool)
	for i := range 40 {
		name := fmt.Sprint("Test", i)
		in := 0
		for share := 1; share <= 4; share++ {
			value := fmt.Sprint(share, "/4")
			long, err := selects(value, name)
			require.NoError(t, err)
			sub, _ := selects(value, name+"/sub")
			require.Equal(t, long, sub)
			if long {
				in++
				used[share] = true
			}
		}
		require.Equal(t, 1, in, name)
	}
	require.Len(t, used, 4)
}

func TestBadValues(t *testing.T) {
	for _, value := range []string{"1", "yes", "0/4", "5/4", "1/0"} {
		_, err := selects(value, "Test")
		require.ErrorContains(t, err, "set it to all", value)
	}
}

func TestSizes(t *testing.T) {
	all := map[string]int{"a": 1, "b": 2}
	t.Setenv(variable, "")
	require.Equal(t, map[string]int{"a": 1}, Cases(t, all, "a"))
	t.Setenv(variable, "all")
	require.Equal(t, all, Cases(t, all, "a"))
}

func TestSome(t *testing.T) {
	all := []int{0, 1, 2, 3, 4, 5}
	t.Setenv(variable, "all")
	require.Equal(t, all, Some(t, 2, all))

	t.Setenv(variable, "")
	chosen := make(map[int]bool)
	for range 30 {
		t.Run("case", func(t *testing.T) {
			some := Some(t, 2, all)
			require.Len(t, some, 2)
			require.NotEqual(t, some[0], some[1])
			require.Equal(t, some, Some(t, 2, all))
			chosen[some[0]] = true
		})
	}
	require.Len(t, chosen, len(all), "each case is chosen for some test")
}
