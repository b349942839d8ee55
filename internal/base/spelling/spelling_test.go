package spelling

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDistance(t *testing.T) {
	for pair, want := range map[[2]string]int{
		{"", ""}: 0, {"a", ""}: 1, {"kitten", "sitting"}: 3, {"a/temp", "a/tmep"}: 2, {"ab", "xaby"}: 2,
	} {
		require.Equal(t, want, Distance(pair[0], pair[1]), pair)
		require.Equal(t, want, Distance(pair[1], pair[0]), pair)
	}
}
