package program

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestGrowthOfCheck(t *testing.T) {
	longtest.Only(t, "it checks files with thousands of lines")
	if alone.Rerun(t) {
		return
	}
	for _, c := range []struct {
		name     string
		many     int
		sections []string
	}{
		{"listeners", 900, []string{"listeners:", "  - {address: 'tcp://host%d.localhost:1883'}"}},
		{"sources", 900, []string{
			"sources:", "  s%d: {type: anonymous}",
			"listeners:", "  - {address: 'tcp://127.0.0.1:2%04[1]d', sources: [s%[1]d]}",
		}},
		{"bridges with warnings", 100, []string{
			"tenants: {defaults: {sessions: 5}}\nbridges:",
			"  b%d: {type: postgres, url: 'postgres://127.0.0.1/plant', table: readings}",
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			bytesOfCheck(t, c.sections, 1) // the first check fills caches
			one := bytesOfCheck(t, c.sections, 1)
			each := func(n int) int { return (bytesOfCheck(t, c.sections, 1+n) - one) / n }
			require.Less(t, each(c.many), each(40)*5/4)
		})
	}
}

// bytesOfCheck returns what -check allocates for a file that has n lines in each section. sections
// has the head of each section, followed by the format of its lines.
func bytesOfCheck(t *testing.T, sections []string, n int) int {
	var conf strings.Builder
	conf.WriteString("storage: memory\n")
	for section := range slices.Chunk(sections, 2) {
		conf.WriteString(section[0] + "\n")
		for i := range n {
			fmt.Fprintf(&conf, section[1]+"\n", i)
		}
	}
	before := alone.Allocated(t)
	status, output := check(t, conf.String())
	after := alone.Allocated(t)
	require.Zero(t, status, "%.500s", output)
	return int(after - before)
}
