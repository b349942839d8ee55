package acl_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
)

func TestRulesThatNameASharedGroup(t *testing.T) {
	for _, order := range []acl.Order{acl.DenyWins, acl.AsWritten, acl.LongestWins} {
		list, err := acl.Compile(order, []acl.Rule{
			{Effect: acl.Deny, Filter: "jobs/secret/#"},
			{Effect: acl.Deny, Filter: "$share/workers/jobs/large/#"},
			{Effect: acl.Deny, Filter: "$share/workers"},
			{Effect: acl.Deny, Filter: "$share/closed"},
			{Effect: acl.Allow, Filter: "$share/workers/jobs/#"},
			{Effect: acl.Allow, Filter: "$share/100%%/own/%u"},
			{Effect: acl.Allow, Filter: "$share/unknown/%{missing}"},
			{Effect: acl.Allow, Filter: "news/#"},
		})
		require.NoError(t, err)
		access := list.For(acl.Client{UserName: "ann"})
		for filter, want := range map[string][2]acl.Decision{ // of Joins and of Decide
			"$share/workers/jobs/a":        {acl.Allowed, acl.Allowed},
			"$share/workers/jobs/secret/a": {acl.Allowed, acl.Denied},
			"$share/workers/jobs/large/a":  {acl.Denied, acl.Denied},
			"$share/workers/news/a":        {acl.Denied, acl.Denied},
			"$share/closed/news/a":         {acl.Denied, acl.Denied},
			"$share/unknown/news/a":        {acl.Denied, acl.Denied},
			"$share/100%/own/ann":          {acl.Allowed, acl.Allowed},
			"$share/100%/own/bob":          {acl.Denied, acl.Denied},
			"$share/open/news/a":           {acl.NoMatch, acl.Allowed},
			"$share/open/jobs/a":           {acl.NoMatch, acl.NoMatch},
			"jobs/a":                       {acl.NoMatch, acl.NoMatch},
		} {
			r := subscribe(filter)
			assert.Equal(t, want, [2]acl.Decision{access.Joins(r), access.Decide(r)}, "%s, %s", order, filter)
		}
		assert.Equal(t, "deny both $share/workers/jobs/large/#", access.Denial(subscribe("$share/workers/jobs/large/a")))
		assert.Equal(t, shoal.TopicRule{}, access.Readable(subscribe("$share/closed/news/a"))[0], "it denies all topics")
		publish := &shoal.AccessRequest{Action: shoal.ActionPublish, Topic: "jobs/a", Group: "workers"}
		assert.Equal(t, acl.NoMatch, access.Decide(publish))
	}
}

func TestMistakesInRulesThatNameASharedGroup(t *testing.T) {
	for filter, want := range map[string]string{
		"$share/":             "the name of one shared group",
		"$share/#":            "the name of one shared group",
		"$share/+/jobs":       "the name of one shared group",
		"$share//jobs":        "the name of one shared group",
		"$share/%u/jobs":      "the name of one shared group",
		"$share/workers":      "a filter must follow",
		"$share/workers/":     "a filter must follow",
		"$share/a/$share/b/c": "only once",
	} {
		_, err := (&acl.Spec{Allow: "subscribe", Topic: filter}).Rules()
		require.ErrorContains(t, err, want, filter)
	}
	_, err := (&acl.Spec{Deny: "publish", Topic: "$share/workers/jobs"}).Rules()
	require.ErrorContains(t, err, "nobody publishes to a shared group")

	rules, err := acl.FromNumber(acl.LongestWins, "$share/workers/jobs", 1)
	require.NoError(t, err)
	_, err = acl.Compile(acl.LongestWins, rules)
	require.NoError(t, err)
}
