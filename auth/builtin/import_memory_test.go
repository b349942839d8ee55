package builtin_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/packets"
)

// Both files need more than the whole limit, whatever the process uses.
func TestImportThatExceedsTheMemoryLimitIsRefusedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{}, shoal.WithMemoryLimit(128<<20))
		for _, text := range []string{
			"name,password\n" + strings.Repeat("x,y\n", 250_000),
			"users:\n" + strings.Repeat("  x: {groups: [a, b, c], superuser: true}\n", 110_000),
		} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(text)...)
			require.Equal(t, packets.QuotaExceeded, shoal.ReasonCodeOf(err, packets.Success))
			require.ErrorContains(t, err, "split the file")
		}
	})
}

func TestImportBeyondItsLimitsIsRefusedBeforeItIsBuilt(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	var csv, passwords strings.Builder
	csv.WriteString("name,password\n")
	for i := range 1_100_000 {
		fmt.Fprintf(&csv, "%x,y\n", i)
		fmt.Fprintf(&passwords, "%x:$6$y\n", i)
	}
	r := start(t, builtin.Config{}, shoal.WithMemoryLimit(0))
	for text, want := range map[string]string{
		csv.String():       "an import can have 1000000 users",
		passwords.String(): "an import can have 1000000 users",
		"users: {x: {groups: [" + strings.Repeat("a,", 5_000_000) + "]}}": "more than 4000000 entries",
	} {
		before := alone.Allocated(t)
		_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(text)...)
		require.Less(t, alone.Allocated(t)-before, int64(12*len(text)), text[:20])
		require.ErrorContains(t, err, want)
	}
}
