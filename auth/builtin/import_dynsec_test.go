package builtin

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/testkit/growth"
	"github.com/shoalmq/shoal/topics"
)

func TestLargeRoleIsTranslatedInLinearTime(t *testing.T) {
	growth.Linear(t, 30, func(n int) func() {
		var role roleRules
		for i := range n {
			site := acl.Rule{Effect: acl.Allow, Actions: acl.Subscribe, Filter: fmt.Sprintf("site/%d/#", i)}
			secret := acl.Rule{Actions: acl.Subscribe, Filter: fmt.Sprintf("site/%d/secret/+", i)}
			role.subscribe = append(role.subscribe, secret, site)
			role.receive = append(role.receive, site)
		}
		d := &dynsecImport{plan: new(plan), roles: map[string]roleRules{"r": role}}
		return func() { require.Len(t, d.rulesOf([]dynsecLink{{RoleName: "r"}}), 2*n) }
	})
}

func TestSearchOfImportedRulesMissesNone(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	levels := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p"}
	odd := []string{"", "$SYS", "$share/g", "%u", "%%", "+", "+", "#", "a+"}
	filter := func() string {
		parts := make([]string, 1+r.IntN(4))
		for i := range parts {
			parts[i] = levels[r.IntN(len(levels))]
			if r.IntN(5) == 0 {
				parts[i] = odd[r.IntN(len(odd))]
			}
		}
		return strings.Join(parts, "/")
	}
	for range 10 {
		rules := make([]acl.Rule, 300)
		for i := range rules {
			rules[i] = acl.Rule{Effect: acl.Effect(r.IntN(2)), Filter: filter()}
		}
		index := indexOf(rules)
		for range 200 {
			asked := filter()
			found := make(map[int]bool)
			for i := range index.For(searchable(asked)) {
				found[i] = true
			}
			for i, rule := range rules {
				overlaps := topics.Overlap(anyValue(rule.Filter), anyValue(asked))
				_, rule.Filter = access.SplitGroup(rule.Filter)
				if !found[i] && (overlaps || intersection(rule, asked) != "") {
					t.Fatalf("%q is not found for %q", rules[i].Filter, asked)
				}
			}
		}
	}
}
