package acl_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

var ann = acl.Client{UserName: "ann", ClientID: "c1", Attributes: map[string]string{"tenant": "t1"}}

func publish(topic string) *shoal.AccessRequest {
	return &shoal.AccessRequest{Action: shoal.ActionPublish, Topic: topic}
}

func subscribe(filter string) *shoal.AccessRequest {
	return &shoal.AccessRequest{Action: shoal.ActionSubscribe, Topic: filter}
}

func allow(actions acl.Actions, filter string) acl.Rule {
	return acl.Rule{Effect: acl.Allow, Actions: actions, Filter: filter}
}

func deny(actions acl.Actions, filter string) acl.Rule {
	return acl.Rule{Actions: actions, Filter: filter}
}

func access(t testing.TB, order acl.Order, c acl.Client, rules ...acl.Rule) *acl.Access {
	t.Helper()
	l, err := acl.Compile(order, rules)
	require.NoError(t, err)
	return l.For(c)
}

func TestTopicsAreMatchedLevelByLevel(t *testing.T) {
	a := access(t, acl.DenyWins, ann, allow(acl.Both, "a/b"), allow(acl.Publish, "c/#"),
		allow(acl.Subscribe, "+/d"))
	for _, tt := range []struct {
		r    *shoal.AccessRequest
		want acl.Decision
	}{
		{publish("a/b"), acl.Allowed},
		{publish("a/b/c"), acl.NoMatch}, // no prefix
		{publish("a"), acl.NoMatch},
		{subscribe("a/b"), acl.Allowed},
		{subscribe("a/b/#"), acl.NoMatch},
		{subscribe("a/+"), acl.NoMatch},
		{subscribe("#"), acl.NoMatch},
		{publish("c"), acl.Allowed}, // [MQTT-4.7.1-2]
		{publish("c/x/y"), acl.Allowed},
		{subscribe("c/x"), acl.NoMatch},
		{publish("x/d"), acl.NoMatch},
		{subscribe("x/d"), acl.Allowed},
		{subscribe("+/d"), acl.Allowed},
		{subscribe("$SYS/d"), acl.NoMatch}, // [MQTT-4.7.2-1]
		{subscribe("$share/g/x/d"), acl.Allowed},
		{subscribe("$share/g/#"), acl.NoMatch},
		{subscribe("$share/g"), acl.Denied}, // is none
		{subscribe("$share//d"), acl.Denied},
	} {
		require.Equal(t, tt.want, a.Decide(tt.r), "%s %s", tt.r.Action, tt.r.Topic)
	}
	require.Equal(t, acl.NoMatch, (*acl.Access)(nil).Decide(publish("a")))
	require.Equal(t, acl.NoMatch, (*acl.List)(nil).For(ann).Decide(publish("a")))
}

func TestDenyingRuleStopsSubscriptionsThatReachIntoIt(t *testing.T) {
	for _, order := range []acl.Order{acl.DenyWins, acl.AsWritten, acl.LongestWins} {
		a := access(t, order, ann, deny(acl.Both, "secret/#"), deny(acl.Both, "$SYS/#"),
			allow(acl.Both, "#"))
		for filter, want := range map[string]acl.Decision{
			"#": acl.Denied, "+/x": acl.Denied, "secret/a": acl.Denied, "$share/g/+": acl.Denied,
			"a/#": acl.Allowed,
			"+":   acl.Denied, "$SYS/a": acl.Denied, "secrets": acl.Allowed,
		} {
			require.Equal(t, want, a.Decide(subscribe(filter)), "%s: %s", order, filter)
		}
		require.Equal(t, acl.Denied, a.Decide(publish("secret")))
		require.Equal(t, acl.Allowed, a.Decide(publish("other")))
	}
	// "#" does not match topics below $SYS.
	a := access(t, acl.DenyWins, ann, deny(acl.Both, "$SYS/#"), allow(acl.Both, "#"))
	require.Equal(t, acl.Allowed, a.Decide(subscribe("#")))
}

func TestOrders(t *testing.T) {
	rules := []acl.Rule{
		allow(acl.Publish, "a/#"), deny(acl.Publish, "a/b"),
		allow(acl.Publish, "a/b/#"),
	}
	for order, want := range map[acl.Order]acl.Decision{
		acl.DenyWins: acl.Denied, acl.AsWritten: acl.Allowed, acl.LongestWins: acl.Allowed,
	} {
		require.Equal(t, want, access(t, order, ann, rules...).Decide(publish("a/b")), order)
	}
	short := []acl.Rule{
		deny(acl.Publish, "a/+"), allow(acl.Publish, "a/bb"),
		deny(acl.Publish, "#"),
	}
	for order, want := range map[acl.Order]acl.Decision{
		acl.DenyWins: acl.Denied, acl.AsWritten: acl.Denied, acl.LongestWins: acl.Allowed,
	} {
		require.Equal(t, want, access(t, order, ann, short...).Decide(publish("a/bb")), order)
	}
	for _, name := range []string{"deny-wins", "as-written", "longest-wins"} {
		o, err := acl.ParseOrder(name)
		require.NoError(t, err)
		require.Equal(t, name, o.String())
	}
	_, err := acl.ParseOrder("random")
	require.ErrorContains(t, err, "longest-wins")
}

// TestFiltersOfEqualLengthAreDecidedAlways checks that rules with filters of the same length always
// lead to the same decision.
func TestFiltersOfEqualLengthAreDecidedAlways(t *testing.T) {
	for range 1000 {
		rules := []acl.Rule{allow(acl.Both, "a/+"), deny(acl.Both, "+/b"), allow(acl.Both, "+/+")}
		rand.Shuffle(len(rules), func(i, j int) { rules[i], rules[j] = rules[j], rules[i] })
		require.Equal(t, acl.Denied, access(t, acl.LongestWins, ann,
			rules...).Decide(publish("a/b")))
		require.Equal(t, acl.Denied, access(t, acl.DenyWins, ann, rules...).Decide(publish("a/b")))
	}
}

func TestQoSAndRetain(t *testing.T) {
	low := allow(acl.Both, "a")
	low.QoS = []packets.QoS{0, 1}
	plain := allow(acl.Publish, "b")
	plain.Retain = acl.RetainNotSet
	only := allow(acl.Both, "c")
	only.Retain = acl.RetainSet
	a := access(t, acl.DenyWins, ann, low, plain, only)
	for _, tt := range []struct {
		action shoal.Action
		topic  string
		qos    packets.QoS
		retain bool
		want   acl.Decision
	}{
		{shoal.ActionPublish, "a", 1, true, acl.Allowed},
		{shoal.ActionPublish, "a", 2, false, acl.NoMatch},
		{shoal.ActionSubscribe, "a", 0, false, acl.Allowed},
		{shoal.ActionSubscribe, "a", 2, false, acl.NoMatch},
		{shoal.ActionPublish, "b", 2, false, acl.Allowed},
		{shoal.ActionPublish, "b", 0, true, acl.NoMatch},
		{shoal.ActionPublish, "c", 0, true, acl.Allowed},
		{shoal.ActionPublish, "c", 0, false, acl.NoMatch},
		{shoal.ActionSubscribe, "c", 0, false, acl.Allowed}, // says nothing of subscriptions
	} {
		r := &shoal.AccessRequest{
			Action: tt.action, Topic: tt.topic, QoS: tt.qos,
			Retain: tt.retain,
		}
		require.Equal(t, tt.want, a.Decide(r), "%+v", tt)
	}
	never := deny(acl.Publish, "#")
	never.Retain = acl.RetainSet
	a = access(t, acl.DenyWins, ann, never, allow(acl.Both, "#"))
	require.Equal(t, acl.Denied, a.Decide(&shoal.AccessRequest{
		Action: shoal.ActionPublish,
		Topic:  "x", Retain: true,
	}))
	require.Equal(t, acl.Allowed, a.Decide(publish("x")))
	require.Equal(t, acl.Allowed, a.Decide(subscribe("#")))
}

func TestPlaceholders(t *testing.T) {
	a := access(t, acl.DenyWins, ann, allow(acl.Both, "u/%u/#"), allow(acl.Both, "x%c/y"),
		allow(acl.Both, "%{tenant}/%u/%c"), allow(acl.Both, "100%%"),
		allow(acl.Both, "n/%{nothing}/#"))
	for topic, want := range map[string]acl.Decision{
		"u/ann/x": acl.Allowed, "u/bob/x": acl.NoMatch, "xc1/y": acl.Allowed,
		"t1/ann/c1": acl.Allowed,
		"t2/ann/c1": acl.NoMatch, "100%": acl.Allowed, "n//x": acl.NoMatch, "n/x": acl.NoMatch,
		"u/%u/x": acl.NoMatch,
	} {
		require.Equal(t, want, a.Decide(publish(topic)), topic)
	}
	// Placeholders in a value are not replaced.
	tricky := acl.Client{UserName: "%c", ClientID: "c1"}
	a = access(t, acl.DenyWins, tricky, allow(acl.Both, "u/%u"))
	require.Equal(t, acl.Allowed, a.Decide(publish("u/%c")))
	require.Equal(t, acl.NoMatch, a.Decide(publish("u/c1")))
}

// TestValuesCannotWidenRules checks names that would change which topics a filter matches.
func TestValuesCannotWidenRules(t *testing.T) {
	filters := []string{"%u/#", "u/%u/#", "u/%u", "u/x%u/y", "%u", "%u/%c"}
	requests := []*shoal.AccessRequest{}
	for _, topic := range []string{
		"u", "u/a", "u/a/b", "u/ann", "u/ann/x", "$SYS/x", "x", "", "/", "/x", "u//x", "u/xa/y",
		"u/x/y", "u/xann/b/y", "a/c1", "+", "#",
	} {
		if topics.ValidateName(topic) == nil {
			requests = append(requests, publish(topic))
		}
		if topics.ValidateFilter(topic) == nil {
			requests = append(requests, subscribe(topic))
		}
	}
	for _, name := range []string{
		"", "+", "#", "a/b", "/", "a/#", "+/+", "ann/", "a+", "#a",
		"\x00", "\xff", "$SYS", "$share/g",
	} {
		c := acl.Client{UserName: name, ClientID: "c1"}
		for _, f := range filters {
			if strings.HasPrefix(name, "$S") && !strings.HasPrefix(f, "%u") {
				continue // an ordinary value where it does not come first
			}
			a := access(t, acl.DenyWins, c, allow(acl.Both, f))
			for _, r := range requests {
				require.Equal(t, acl.NoMatch, a.Decide(r), "%q in %q: %s %s", name, f, r.Action,
					r.Topic)
			}
		}
		for _, order := range []acl.Order{acl.DenyWins, acl.AsWritten, acl.LongestWins} {
			a := access(t, order, c, deny(acl.Publish, "u/%u/x"), allow(acl.Both, "u/ann/long/#"),
				allow(acl.Both, "#"))
			if !strings.HasPrefix(name, "$S") {
				require.Equal(t, acl.Denied, a.Decide(publish("u/ann/long/x")),
					"%q: a deny fails closed", name)
			}
			require.Equal(t, acl.Allowed, a.Decide(publish("v/ann/x")))
			a = access(t, order, c, deny(acl.Publish, "%u/x"), allow(acl.Both, "#"),
				allow(acl.Both, "$SYS/#"))
			require.Equal(t, acl.Denied, a.Decide(publish("any/y")), "%q: a deny fails closed",
				name)
			require.Equal(t, acl.Denied, a.Decide(publish("$SYS/y")), "%q: a deny fails closed",
				name)
			require.Equal(t, acl.Allowed, a.Decide(subscribe("any/y")))
		}
	}
}

func TestMerge(t *testing.T) {
	one, err := acl.Compile(acl.DenyWins, []acl.Rule{allow(acl.Both, "#")})
	require.NoError(t, err)
	two, err := acl.Compile(acl.AsWritten, []acl.Rule{allow(acl.Both, "a"), deny(acl.Both, "a")})
	require.NoError(t, err)
	require.Equal(t, acl.Denied, one.Merge(two).For(ann).Decide(publish("a")))
	require.Equal(t, acl.Allowed, two.Merge(one).For(ann).Decide(publish("a")))
	require.Equal(t, 3, two.Merge(one).Len())
	require.Equal(t, acl.Denied, one.Merge(acl.Nothing()).For(ann).Decide(subscribe("$SYS/x")))
	var none *acl.List
	require.Same(t, one, one.Merge(none))
	require.Same(t, one, none.Merge(one))
	require.Nil(t, none.Merge(nil))
}

// TestSubscriptionsAreGrantedOnlyAsTheirTopicsAre compares the decisions about subscriptions with
// those about the topics that they match, for many short lists of rules.
func TestSubscriptionsAreGrantedOnlyAsTheirTopicsAre(t *testing.T) {
	filters := []string{"#", "+", "a", "b", "a/#", "a/+", "a/b", "+/b", "+/#", "$s", "$s/#", "b/#"}
	names := []string{
		"a", "b", "c", "a/b", "a/c", "c/b", "b/b", "a/b/c", "c/c", "$s", "$s/b", "/",
		"/b",
	}
	r := rand.New(rand.NewPCG(1, 2))
	granted := 0
	for range 3000 {
		rules := make([]acl.Rule, 1+r.IntN(4))
		for i := range rules {
			rules[i] = acl.Rule{
				Effect: acl.Effect(r.IntN(2)), Actions: acl.Subscribe,
				Filter: filters[r.IntN(len(filters))],
			}
		}
		order := acl.Order(r.IntN(3))
		a := access(t, order, ann, rules...)
		for _, f := range filters {
			if a.Decide(subscribe(f)) != acl.Allowed {
				continue
			}
			granted++
			for _, n := range names {
				if topics.Match(f, n) {
					require.Equal(t, acl.Allowed, a.Decide(subscribe(n)),
						"%s %v: %s was granted, %s is not", order, rules, f, n)
				}
			}
		}
	}
	require.Greater(t, granted, 1000)
}

func Example() {
	list, err := acl.Compile(acl.DenyWins, []acl.Rule{
		{Effect: acl.Allow, Filter: "home/%u/#"},
		{Effect: acl.Allow, Actions: acl.Subscribe, Filter: "news/#"},
		{Effect: acl.Deny, Filter: "news/internal/#"},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ann := list.For(acl.Client{UserName: "ann", ClientID: "phone"})
	for _, r := range []*shoal.AccessRequest{
		{Action: shoal.ActionPublish, Topic: "home/ann/door"},
		{Action: shoal.ActionPublish, Topic: "home/bob/door"},
		{Action: shoal.ActionSubscribe, Topic: "news/sport"},
		{Action: shoal.ActionSubscribe, Topic: "news/#"},
	} {
		fmt.Println(r.Action, r.Topic, "is", a(ann.Decide(r)))
	}
	// Output:
	// publish home/ann/door is allowed
	// publish home/bob/door is no match
	// subscribe news/sport is allowed
	// subscribe news/# is denied
}

func a(d acl.Decision) string { return d.String() }

func BenchmarkDecide(b *testing.B) {
	rules := make([]acl.Rule, 100)
	for i := range rules {
		rules[i] = allow(acl.Both, fmt.Sprintf("level/%d/+/x/#", i))
	}
	a := access(b, acl.DenyWins, ann, rules...)
	r := publish("level/99/a/x/y")
	b.ReportAllocs()
	for b.Loop() {
		if a.Decide(r) != acl.Allowed {
			b.Fatal("denied")
		}
	}
}

// A long list is searched by an index, and a merged one part by part. Either way, the rule decides
// that Readable lists first among those that match.
func TestFirstRuleDecidesInLongAndMergedLists(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	topic := func(levels ...string) string {
		pick := func() string { return levels[r.IntN(len(levels))] }
		return pick() + "/" + pick() + "/" + pick()
	}
	for range 300 {
		order := acl.Order(r.IntN(3))
		rules := make([]acl.Rule, r.IntN(200))
		for i := range rules {
			rules[i] = acl.Rule{Effect: acl.Effect(r.IntN(2)), Filter: topic("a", "bb", "c", "d", "+", "%u")}
		}
		whole := access(t, order, ann, rules...)
		cut := r.IntN(len(rules) + 1)
		head, err := acl.Compile(order, rules[:cut])
		require.NoError(t, err)
		tail, err := acl.Compile(order, rules[cut:])
		require.NoError(t, err)
		merged := head.Merge(tail).For(ann)
		ordered := whole.Readable(subscribe("#"))
		require.Equal(t, ordered, merged.Readable(subscribe("#")))
		for range 20 {
			name := topic("a", "bb", "ann", "other")
			want := acl.NoMatch
			for _, rule := range slices.Backward(ordered) {
				if topics.Match(rule.Filter, name) {
					want = map[bool]acl.Decision{true: acl.Allowed, false: acl.Denied}[rule.Allow]
				}
			}
			require.Equal(t, want, whole.Decide(publish(name)), name)
			require.Equal(t, want, merged.Decide(publish(name)), name)
		}
	}
}

// A subscription is decided, and restricted, as if each rule were a list of its own.
func TestSubscriptionsInALongList(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	filter := func(levels ...string) string {
		pick := func() string { return levels[r.IntN(len(levels))] }
		return pick() + "/" + pick() + "/" + pick() + []string{"", "/#"}[r.IntN(2)]
	}
	for range 20 {
		order := acl.Order(r.IntN(3))
		rules := make([]acl.Rule, 600)
		var singles *acl.List
		for i := range rules {
			rules[i].Effect = acl.Effect(min(1, r.IntN(10)))
			rules[i].Filter = filter("a", "bb", "c", "d", "e", "f", "g", "h", "+", "%u")
			single, err := acl.Compile(order, rules[i:i+1])
			require.NoError(t, err)
			singles = singles.Merge(single)
		}
		searched, scanned := access(t, order, ann, rules...), singles.For(ann)
		for range 50 {
			q := subscribe(filter("a", "bb", "ann", "other", "+"))
			require.Equal(t, scanned.Decide(q), searched.Decide(q), q.Topic)
			require.Equal(t, scanned.Denial(q), searched.Denial(q), q.Topic)
			overlapping := func(a *acl.Access) (rules []shoal.TopicRule) {
				for _, rule := range a.Readable(q) {
					if topics.Overlap(rule.Filter, q.Topic) {
						rules = append(rules, rule)
					}
				}
				return rules
			}
			require.Equal(t, overlapping(scanned), overlapping(searched), q.Topic)
		}
	}
}

func TestReadableLeavesOutTheOtherRulesOfALongList(t *testing.T) {
	rules := make([]acl.Rule, 1000)
	for i := range rules {
		rules[i] = allow(acl.Both, fmt.Sprintf("site/%d/value", i))
	}
	readable := access(t, acl.DenyWins, ann, rules...).Readable(subscribe("site/17/#"))
	require.Len(t, readable, 1)
	require.Equal(t, shoal.TopicRule{Filter: "site/17/value", Allow: true}, readable[0])
}
