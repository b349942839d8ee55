//go:build integration

package nemesis

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

// complaints collects the errors of a check instead of failing the test.
type complaints struct {
	testing.TB
	text strings.Builder
}

func (c *complaints) Errorf(format string, args ...any) { fmt.Fprintf(&c.text, format+"\n", args...) }

func TestWrongTableWriteFailsTheCheck(t *testing.T) {
	// loseLastWrite does what a cluster would do that forgets a confirmed write.
	loseLastWrite := func(t *testing.T, e *editors, table *shoal.Table) {
		_, err := table.Put(t.Context(), shoal.Record{
			Key: counterKey, Value: binary.AppendUvarint(nil, e.greatest-1), Version: shoal.AnyVersion,
		})
		require.NoError(t, err)
	}
	for name, tc := range map[string]struct {
		fault func(*testing.T, *editors, *shoal.Table)
		says  string
	}{
		"no fault":     {func(*testing.T, *editors, *shoal.Table) {}, ""},
		"a lost write": {loseLastWrite, "was confirmed"},
		"a repeated write": {func(t *testing.T, e *editors, table *shoal.Table) {
			loseLastWrite(t, e, table)
			e.increase(t.Context(), table)
		}, "two writes to a table have both made the counter"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				table := c.Node(0).Broker().Table(counterTable)
				heard := &complaints{TB: t}
				e := startEditors(heard, newSimulated(c, Options{}), 1)
				e.end()
				e.increase(t.Context(), table)
				require.NotZero(t, e.greatest)
				tc.fault(t, e, table)
				e.check()
				if tc.says == "" {
					require.Empty(t, heard.text.String())
				}
				require.Contains(t, heard.text.String(), tc.says)
			})
		})
	}
}
