package access

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/growth"
	"github.com/shoalmq/shoal/topics"
)

func TestRestrictionIsSearchedByAnIndex(t *testing.T) {
	growth.Linear(t, 40, func(n int) func() {
		rules := make([]Rule, n)
		for i := range rules {
			rules[i] = Rule{Filter: fmt.Sprintf("site/%d/#", i), Allow: true}
		}
		var r Restriction
		r.Add("", "#", rules)
		return func() {
			for i := range n {
				require.True(t, r.Allows(fmt.Sprintf("site/%d/value", i)))
			}
		}
	})
}

func TestRewritesAreSearchedByAnIndex(t *testing.T) {
	growth.Linear(t, 40, func(n int) func() {
		rewrites := make([]*topics.Rewrite, n)
		for i := range rewrites {
			var err error
			rewrites[i], err = topics.NewRewrite(fmt.Sprintf("old/%d/+", i), fmt.Sprintf("new/%d/+", i))
			require.NoError(t, err)
		}
		var all session.Topics
		all.SetRewrites(rewrites)
		return func() {
			for i := range n {
				topic := fmt.Sprintf("old/%d/value", i)
				rewritten, r := all.ToBroker(topic)
				require.Equal(t, topic, all.ToClient(rewritten, []uint32{session.MarkOf(r)}))
			}
		}
	})
}
