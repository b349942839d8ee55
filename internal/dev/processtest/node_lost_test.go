//go:build integration

package processtest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// The leader removes a lost node after -remove-lost-after, and not only after ten minutes.
func TestLostNodeIsRemovedAfterTheConfiguredTime(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 4, "-remove-lost-after", "1s")
	startAll(t, members)
	members[3].Kill()
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(members[:3], func(m *member) bool {
			return strings.Contains(strings.Join(m.Lines(), "\n"), "node removed from the cluster")
		})
	}, timelimit.Of(time.Minute), 50*time.Millisecond)
	for _, m := range members[:3] {
		m.Interrupt(t)
	}
}
