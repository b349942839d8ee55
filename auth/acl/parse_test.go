package acl_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/packets"
)

func TestCompileFailsClosed(t *testing.T) {
	for _, filter := range []string{
		"", "a/#/b", "a+", "%", "%x", "%{", "%{}", "%{a", "+%u", "%u#",
		"$share/+/a", "a\x00b", "\xff",
	} {
		l, err := acl.Compile(acl.DenyWins, []acl.Rule{
			allow(acl.Both, "ok"),
			allow(acl.Both, filter),
		})
		require.ErrorContains(t, err, "rule 2", filter)
		require.Equal(t, acl.Allowed, l.For(ann).Decide(publish("ok")))
		for _, order := range []acl.Order{acl.DenyWins, acl.LongestWins} {
			l, err = acl.Compile(order, []acl.Rule{
				allow(acl.Both, "ok"),
				deny(acl.Publish, filter),
			})
			require.ErrorContains(t, err, "rule 2", filter)
			require.Equal(t, acl.Denied, l.For(ann).Decide(publish("ok")), filter)
			require.Equal(t, acl.Denied, l.For(ann).Decide(subscribe("$SYS")), filter)
		}
	}
	for _, r := range []acl.Rule{
		{Effect: 7, Filter: "a"},
		{Actions: 4, Filter: "a"},
		{Retain: 3, Filter: "a"},
		{QoS: []packets.QoS{3}, Filter: "a"},
	} {
		l, err := acl.Compile(acl.DenyWins, []acl.Rule{r, allow(acl.Both, "#")})
		require.Error(t, err)
		require.Equal(t, acl.Denied, l.For(ann).Decide(publish("a")))
	}
	l, err := acl.Compile(9, []acl.Rule{allow(acl.Both, "#")})
	require.Error(t, err)
	require.Equal(t, acl.Denied, l.For(ann).Decide(publish("a")))
	l, err = acl.Compile(acl.DenyWins, make([]acl.Rule, acl.MaxRules+1))
	require.ErrorContains(t, err, "10000")
	require.Equal(t, acl.Denied, l.For(ann).Decide(publish("a")))
}

// TestNumbers checks the meaning of comqtt's access numbers.
func TestNumbers(t *testing.T) {
	decide := func(order acl.Order, numbers map[string]int, r *shoal.AccessRequest) acl.Decision {
		var rules []acl.Rule
		for filter, n := range numbers {
			list, err := acl.FromNumber(order, filter, n)
			require.NoError(t, err)
			rules = append(rules, list...)
		}
		return access(t, order, ann, rules...).Decide(r)
	}
	n := map[string]int{"a/#": 3, "a/b": 1, "a/c": 2, "a/d/#": 0, "#": 1}
	for _, tt := range []struct {
		r    *shoal.AccessRequest
		want acl.Decision
	}{
		{publish("a/x"), acl.Allowed},
		{publish("a/b"), acl.Denied}, // the longest filter says subscribing only
		{subscribe("a/b"), acl.Allowed},
		{publish("a/c"), acl.Allowed},
		{subscribe("a/c"), acl.Denied},
		{publish("a/d/e"), acl.Denied},
		{publish("a/b/c"), acl.Allowed}, // "a/b" is no prefix
		{publish("z"), acl.Denied},
		{subscribe("z"), acl.Allowed},
		{subscribe("a/#"), acl.Denied}, // "a/c" and "a/d" would come by it
		{subscribe("$SYS/#"), acl.NoMatch},
	} {
		for range 20 { // whatever the order of the map
			require.Equal(t, tt.want, decide(acl.LongestWins, n, tt.r), "%s %s", tt.r.Action,
				tt.r.Topic)
		}
	}
	require.Equal(t, acl.Allowed, decide(acl.DenyWins, map[string]int{"#": 1, "a": 2},
		subscribe("a")))
	require.Equal(t, acl.Allowed, decide(acl.DenyWins, map[string]int{"#": 1, "a": 2},
		publish("a")))
	for _, wrong := range []int{-1, 4} {
		rules, err := acl.FromNumber(acl.LongestWins, "a", wrong)
		require.ErrorContains(t, err, "from 0 to 3")
		require.Equal(t, []acl.Rule{deny(0, "a")}, rules)
	}
}

func TestParseJSON(t *testing.T) {
	rules, err := acl.ParseJSON(acl.DenyWins, []byte(
		`[{"allow":"publish","topic":"a/%u","topics":["b"],"qos":[0,1],"retain":false},{"deny":"both","topic":"c"}]`))
	require.NoError(t, err)
	qos := []packets.QoS{0, 1}
	require.Equal(t, []acl.Rule{
		{
			Effect: acl.Allow, Actions: acl.Publish, Filter: "a/%u", QoS: qos,
			Retain: acl.RetainNotSet,
		},
		{Effect: acl.Allow, Actions: acl.Publish, Filter: "b", QoS: qos, Retain: acl.RetainNotSet},
		deny(acl.Both, "c"),
	}, rules)
	rules, err = acl.ParseJSON(acl.LongestWins, []byte(` {"topictest/1":2}`))
	require.NoError(t, err)
	require.Equal(t, []acl.Rule{
		allow(acl.Publish, "topictest/1"),
		deny(acl.Subscribe, "topictest/1"),
	}, rules)
	for _, text := range []string{
		"", "1", `"a"`, `[{}]`, `[{"allow":"publish"}]`,
		`[{"allow":"publish","deny":"both","topic":"a"}]`,
		`[{"allow":"write","topic":"a"}]`, `[{"allow":"publish","topic":"a","qoss":[1]}]`,
		`[{"allow":"publish","topic":"a","qos":[3]}]`,
		`[{"allow":"publish","topic":"a#"}]`, `[] []`, `{"a":4}`, `{"a":"3"}`, `{"a":null`,
	} {
		_, err := acl.ParseJSON(acl.DenyWins, []byte(text))
		require.Error(t, err, text)
	}
	_, err = acl.ParseJSON(acl.AsWritten, []byte(`{"a":1}`))
	require.ErrorContains(t, err, "no order")
}

func FuzzParseJSON(f *testing.F) {
	f.Add([]byte(`[{"allow":"publish","topic":"a/%u","topics":["b"],"qos":[0,1],"retain":false}]`),
		"ann")
	f.Add([]byte(`{"topictest/1":2}`), "a/#")
	limits := parsertest.Limits{Fixed: 64 << 10, PerByte: 300, Variants: 10}
	f.Fuzz(func(t *testing.T, data []byte, name string) {
		limits.Check(t, data, func(data []byte) {
			rules, err := acl.ParseJSON(acl.LongestWins, data)
			if err != nil {
				return
			}
			l, err := acl.Compile(acl.LongestWins, rules)
			if l == nil {
				t.Fatal("no list", err)
			}
			l.For(acl.Client{UserName: name, ClientID: name}).Decide(publish("a/b"))
		})
	})
}
