package rules_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func ruleOfSite(name string, site int) spec.Rule {
	return republish(fmt.Sprint(name, site), fmt.Sprintf("%s/%d/+", name, site), "out")
}

// withRules runs engines that have n rules, of which half are fixed.
func withRules(t *testing.T, n int, brokers []*shoal.Broker) (last *node) {
	var fixed []spec.Rule
	var stored []shoal.Record
	for i := range n / 2 {
		fixed = append(fixed, ruleOfSite("fixed", i))
		r := ruleOfSite("stored", i)
		value, err := json.Marshal(r)
		require.NoError(t, err)
		stored = append(stored, shoal.Record{Key: r.Name, Value: value})
	}
	for len(stored) > 0 {
		_, err := brokers[0].Table("shoal.rules").Put(t.Context(), stored[:20]...)
		require.NoError(t, err)
		stored = stored[20:]
	}
	for _, b := range brokers {
		last = run(t, b, fixed)
	}
	return last
}

// bytesOfChanges returns what the process allocates to add, change and delete a rule.
func bytesOfChanges(n *node) int64 {
	const times = 100
	time.Sleep(time.Second) // the start allocates too
	before := alone.Allocated(n.t)
	for i := range times {
		// The name is the start of the names of all stored rules.
		n.put(republish("stored", fmt.Sprint("new/", i), "out"))
		n.put(republish("stored", fmt.Sprint("changed/", i), "out"))
		require.NoError(n.t, n.Delete(n.t.Context(), "stored"))
	}
	after := alone.Allocated(n.t)
	return (after - before) / times
}

func TestGrowthOfChanges(t *testing.T) {
	longtest.Only(t, "it makes thousands of changes")
	if alone.Rerun(t) {
		return
	}
	for name, brokers := range map[string]func(*testing.T) []*shoal.Broker{
		"one broker": func(t *testing.T) []*shoal.Broker {
			n := start(t, nil)
			n.stop()
			return []*shoal.Broker{n.b}
		},
		"cluster": func(t *testing.T) []*shoal.Broker {
			c := clustertest.New(t, 2, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAnonymous()}
			}))
			return []*shoal.Broker{c.Node(0).Broker(), c.Node(1).Broker()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			among := func(rules int) (bytes int64) {
				synctest.Test(t, func(t *testing.T) {
					bytes = bytesOfChanges(withRules(t, rules, brokers(t)))
				})
				return bytes
			}
			few, many := among(40), among(4000)
			assert.Less(t, many, 2*few)
		})
	}
}

// The rules share few filters, and fixed rules hide stored ones.
func TestSessionFollowsEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		randomRule := func() spec.Rule {
			r := republish(fmt.Sprint("r", random.IntN(5)), fmt.Sprint("in/", random.IntN(4)), "out")
			r.Filters = append(r.Filters, fmt.Sprint("in/", random.IntN(4)))
			r.Disabled = random.IntN(4) == 0
			return r
		}
		n := start(t, nil)
		fixed, stored := make(map[string]spec.Rule), make(map[string]spec.Rule)
		for range 300 {
			r := randomRule()
			_, isFixed := fixed[r.Name]
			_, isStored := stored[r.Name]
			switch choice := random.IntN(5); {
			case choice == 0:
				fixed = map[string]spec.Rule{r.Name: r}
				require.NoError(t, n.SetRules(t.Context(), []spec.Rule{r}))
			case choice < 3 && isStored:
				delete(stored, r.Name)
				require.NoError(t, n.Delete(t.Context(), r.Name))
			case !isFixed:
				stored[r.Name] = n.put(r)
			}
			require.NoError(t, n.Ready(t.Context()))
			inForce := maps.Clone(stored)
			maps.Copy(inForce, fixed)
			requireRules(n, inForce)
		}
	})
}

// requireRules compares the rules that match, and the filters of their session, with some rules.
func requireRules(n *node, inForce map[string]spec.Rule) {
	var want, got []string
	for i := range 4 {
		topic, names := fmt.Sprint("in/", i), []string{}
		for _, name := range slices.Sorted(maps.Keys(inForce)) {
			if r := inForce[name]; !r.Disabled && slices.Contains(r.Filters, topic) {
				names = append(names, name)
			}
		}
		require.Equal(n.t, names, n.Matching(topic))
		if len(names) > 0 {
			want = append(want, topic)
		}
	}
	for sub, err := range n.b.Subscriptions(n.t.Context(), shoal.SubscriptionQuery{Filter: "in/#"}) {
		require.NoError(n.t, err)
		got = append(got, sub.TopicFilter)
	}
	require.ElementsMatch(n.t, want, got)
}
