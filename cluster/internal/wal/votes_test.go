package wal

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// FuzzVotes checks that reading the votes never panics, and that they are read as they were
// written.
func FuzzVotes(f *testing.F) {
	f.Add(encodeVotes(map[string][]byte{"a": {1, 2}, "b": nil}))
	f.Add([]byte(votesMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		values, err := decodeVotes(b)
		if err != nil {
			return
		}
		again, err := decodeVotes(encodeVotes(values))
		require.NoError(t, err)
		require.Equal(t, values, again)
	})
}
