//go:build integration

package main

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheAlarmPassesTheBacklogAndNoReadingIsLost(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var out strings.Builder
	require.NoError(t, run(ctx, &out, time.Millisecond))

	var want []string
	for celsius := 61; celsius <= 75; celsius++ {
		want = append(want, fmt.Sprint(celsius, " °C"))
	}
	require.Equal(t, want, regexp.MustCompile(`\d+ °C`).FindAllString(out.String(), -1))
	require.Regexp(t, `(?s)is back.*site-7/alarms/boiler +too hot +from site-7.*75 °C`, out.String())
}
