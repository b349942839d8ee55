//go:build integration

package main

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheDashboardGetsEachReadingOnce(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	printed, out := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- run(ctx, out, time.Millisecond)
		_ = out.Close()
	}()
	readings, first := 0, 0
	for lines := bufio.NewScanner(printed); lines.Scan(); {
		if !strings.HasSuffix(lines.Text(), " bar") {
			continue
		}
		position, err := strconv.Atoi(strings.Fields(lines.Text())[0])
		require.NoError(t, err)
		first = cmp.Or(first, position)
		require.Equal(t, first+readings, position)
		readings++
		if readings == 30 {
			cancel()
		}
	}
	require.ErrorIs(t, <-done, context.Canceled)
	require.GreaterOrEqual(t, readings, 30)
}
