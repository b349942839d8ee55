package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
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
	readings := 0
	for lines := bufio.NewScanner(printed); lines.Scan(); {
		if !strings.HasSuffix(lines.Text(), " bar") {
			continue
		}
		readings++
		require.Equal(t, fmt.Sprint(readings), strings.Fields(lines.Text())[0])
		if readings == 30 {
			cancel()
		}
	}
	require.ErrorIs(t, <-done, context.Canceled)
	require.GreaterOrEqual(t, readings, 30)
}
