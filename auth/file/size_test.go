package file_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/alone"
)

// bytesPerUser returns the heap for a user with one rule, in a file with some common rules.
func bytesPerUser(t testing.TB, users, common int) float64 {
	t.Helper()
	var text strings.Builder
	text.WriteString("rules:\n")
	for i := range common {
		fmt.Fprintf(&text, "  - {allow: both, topic: common/%d/%%u/#}\n", i)
	}
	text.WriteString("users:\n")
	password := hash(t, "secret")
	for i := range users {
		fmt.Fprintf(&text, "  u%d: {password: %q, rules: [{allow: publish, topic: up/%d}]}\n", i, password, i)
	}
	path := write(t, "", text.String())
	before := alone.Heap(t)
	open(t, file.Config{Path: path})
	return float64(alone.Heap(t)-before) / float64(users)
}

func TestUsersShareTheCommonRules(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	require.Less(t, bytesPerUser(t, 2000, 50), 1500.0)
}

func BenchmarkMemory(b *testing.B) { b.ReportMetric(bytesPerUser(b, 100_000, 50), "B/user") }
