package wal

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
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

// A crash must not leave the term of one vote with the candidate of another.
func TestVoteIsStoredInOneWrite(t *testing.T) {
	dir := t.TempDir()
	opened, _, err := openVotes(dir)
	require.NoError(t, err)
	v := &retryingVotes{votes: opened, disk: faults.SoundDisk{}, health: newHealth(dir, fileOps{})}
	stored := func() uint64 {
		again, _, err := openVotes(dir)
		require.NoError(t, err)
		return again.number(keyVoteTerm)
	}
	for term := uint64(1); term < 3; term++ { // the second vote is for the same candidate
		require.NoError(t, v.SetUint64([]byte(keyVoteTerm), term))
		require.Equal(t, term-1, stored())
		require.NoError(t, v.Set([]byte(keyVoteCandidate), []byte("node")))
		require.Equal(t, term, stored())
	}
}
