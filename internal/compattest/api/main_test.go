package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChanges(t *testing.T) {
	require.Empty(t, changes("", []string{"a"}, []string{"a", "new"}))
	require.Equal(t, []string{"New: removed", "no longer true: b"},
		changes("- New: removed\n", []string{"a", "b"}, []string{"a"}))
}

func TestJudge(t *testing.T) {
	removed := []string{"New: removed"}
	require.NoError(t, judge(nil, nil, "file"))
	require.NoError(t, judge(removed, removed, "file"))
	require.ErrorContains(t, judge(removed, nil, "file"), "New: removed\nthese changes are")
	require.ErrorContains(t, judge(nil, removed, "file"), "matches no change")
}
