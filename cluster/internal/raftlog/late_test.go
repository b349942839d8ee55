package raftlog

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLogSaysWhenLatenessHasEndedTheLease(t *testing.T) {
	var said strings.Builder
	w := lateness{lease: 8 * time.Second, log: slog.New(slog.NewTextHandler(&said, nil))}
	now := time.Now()
	after := func(seconds int, held bool) (warnings int) {
		now = now.Add(time.Duration(seconds) * time.Second)
		w.check(now, held)
		return strings.Count(said.String(), "too busy")
	}
	after(0, true)
	require.Zero(t, after(2, false), "the leader did not answer")
	after(100, true)
	require.Zero(t, after(5, true), "late, but in time for the lease")
	require.Equal(t, 1, after(2, false))
	require.Contains(t, said.String(), "late=3s")
	after(1, true)
	require.Equal(t, 1, after(10, false), "once in a minute")
	after(1, true)
	require.Equal(t, 2, after(60, false))
}
