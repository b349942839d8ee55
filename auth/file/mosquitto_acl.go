package file

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/topics"
)

// judge is the source for an acl_file. It decides as mosquitto does, which differs from package acl
// in the order of the rules and in the names that a pattern accepts.
type judge struct{ *files }

// judgedRules has the lists of a userfile.MosquittoACL.
type judgedRules struct {
	users     map[string]ruleList // "" is the anonymous user
	everybody ruleList
}

func judgedRulesOf(m *userfile.MosquittoACL) judgedRules {
	users := map[string]ruleList{"": listOf(m.Anonymous)}
	for name, rules := range m.Users {
		users[name] = listOf(rules)
	}
	return judgedRules{users, listOf(m.Everybody)}
}

type ruleList struct {
	rules []acl.Rule
	index filterlist.Index
}

func listOf(rules []acl.Rule) ruleList {
	filterAt := func(i int) string { return widestFilter(&rules[i]) }
	return ruleList{rules, filterlist.New(len(rules), filterAt)}
}

// widestFilter covers a rule with any names in its placeholders, which may have several levels.
func widestFilter(r *acl.Rule) string {
	_, filter := access.SplitGroup(r.Filter)
	if head, _, hasPlaceholder := strings.Cut(filter, "%"); hasPlaceholder {
		return filterlist.Below(head)
	}
	return filter
}

// Judge implements source.Judge.
func (j judge) Judge(_ context.Context, s *source.Subject,
	r *shoal.AccessRequest,
) (acl.Decision, error) {
	action := acl.Publish
	if r.Action == shoal.ActionSubscribe {
		action = acl.Subscribe
	}
	m := &j.now.Load().judged
	if share, _, _ := topics.ParseShare(r.Topic); r.Group != "" && r.Group == share.Group {
		within := *r // the group is closed; see source.Judge
		within.Topic = share.Filter
		r = &within
		joining := rulesFor(m, s, action, r.Topic, r.Group)
		if d, err := decideWhole(joining, r.Topic); d != acl.Allowed {
			return d, err
		}
		return decideRestricted(rulesFor(m, s, action, r.Topic, r.Group, ""), r)
	}
	return decideRestricted(rulesFor(m, s, action, r.Topic, ""), r)
}

// decideRestricted accepts a subscription for the topics that the rules allow. It decides about
// other requests as decideWhole does.
func decideRestricted(rules []shoal.TopicRule, r *shoal.AccessRequest) (acl.Decision, error) {
	if len(rules) > 0 && rules[0].Allow && topics.Covers(rules[0].Filter, r.Topic) {
		return acl.Allowed, nil
	}
	if r.Restrict(rules) {
		return acl.Allowed, nil
	}
	return decideWhole(rules, r.Topic)
}

// decideWhole allows a TopicName or a TopicFilter if a rule covers it, before any rule denies.
func decideWhole(rules []shoal.TopicRule, topic string) (acl.Decision, error) {
	for _, rule := range rules {
		if !rule.Allow {
			return acl.Denied, fmt.Errorf("%w %q", source.ErrDenied, "deny "+rule.Filter)
		}
		if topics.Covers(rule.Filter, topic) {
			return acl.Allowed, nil
		}
	}
	return acl.NoMatch, nil
}

// rulesFor returns the rules of a client that concern an action on a TopicName or TopicFilter. The
// first one that matches a topic decides. The client's own rules come before the patterns, so they
// can allow what a pattern denies. A rule must name one of groups, of which "" stands for none.
func rulesFor(m *judgedRules, s *source.Subject, action acl.Actions,
	topic string, groups ...string,
) (list []shoal.TopicRule) {
	var values *strings.Replacer
	add := func(from ruleList) {
		for i := range from.index.For(topic) {
			r := &from.rules[i]
			group, filter := access.SplitGroup(r.Filter)
			if r.Actions&action == 0 || filter == "" || !slices.Contains(groups, group) {
				continue
			}
			if strings.Contains(filter, "%") {
				if s.UserName == "" && strings.Contains(strings.ReplaceAll(filter, "%%", ""), "%u") {
					continue
				}
				if values == nil {
					values = strings.NewReplacer("%%", "%", "%u", s.UserName, "%c", s.ClientID)
				}
				filter = values.Replace(filter)
			}
			if topics.Overlap(filter, topic) {
				list = append(list, shoal.TopicRule{Filter: filter, Allow: r.Effect == acl.Allow})
			}
		}
	}
	add(m.users[s.UserName])
	if !strings.ContainsAny(s.UserName, "+#") && !strings.ContainsAny(s.ClientID, "+#") {
		add(m.everybody)
	}
	return list
}

// compileStrictly gives the users the rules of the acl_file as package acl applies them.
func (c *contents) compileStrictly() error {
	m := c.mosquitto
	var errs []error
	compile := func(rules ...acl.Rule) *acl.List {
		l, err := acl.Compile(acl.DenyWins, rules)
		errs = append(errs, err)
		return l
	}
	c.unknown = compile(m.Everybody...)
	c.nameless = compile(m.Anonymous...).Merge(c.unknown)
	for name, u := range c.users {
		u.rules = compile(m.Users[name]...).Merge(c.unknown)
	}
	return errors.Join(errs...)
}
