package format

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParse(t *testing.T) {
	for s, want := range map[string]Levels{
		"": {1, 1}, "1-1": {1, 1}, "2-5": {2, 5},
		OwnLevels().String(): OwnLevels(),
	} {
		r, err := ParseLevels(s)
		require.NoError(t, err, s)
		require.Equal(t, want, r)
	}
	for _, s := range []string{
		"1", "2-1", "0-1", "1-2x", "a-b", " 1-2", "01-2", "1-256",
		"1-99999999999999999999",
	} {
		_, err := ParseLevels(s)
		require.Error(t, err, s)
	}
	require.True(t, Levels{1, 2}.Supports(2))
	require.False(t, Levels{1, 2}.Supports(3))
	require.False(t, Levels{2, 3}.Supports(1))
}
