package file_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/growth"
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

func TestLongACLFileIsSearchedByAnIndex(t *testing.T) {
	for _, strict := range []bool{false, true} {
		growth.Linear(t, 40, func(n int) func() {
			var text strings.Builder
			for i := range n {
				fmt.Fprintf(&text, "topic readwrite site/%d/#\n", i)
			}
			a := open(t, file.Config{
				MosquittoACL: write(t, "", text.String()), StrictACL: strict, Anonymous: true,
				MosquittoPasswords: write(t, "", "ann:"+hash(t, "x")), NoWatch: true,
			})
			p, err := a.Authenticate(t.Context(), &shoal.Credentials{ClientID: "c"})
			require.NoError(t, err)
			return func() {
				for i := range n {
					require.NoError(t, a.Authorize(t.Context(), &shoal.AccessRequest{
						ClientID: "c", Principal: p, Action: shoal.ActionPublish,
						Topic: fmt.Sprintf("site/%d/value", i),
					}))
				}
			}
		})
	}
}
