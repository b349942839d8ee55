package builtin_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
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
