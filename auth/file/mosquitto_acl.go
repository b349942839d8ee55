package file

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/topics"
)

// judge is the source for an acl_file. It decides as mosquitto does, which differs from package acl
// in the order of the rules and in the names that a pattern accepts.
type judge struct{ *files }

// Judge implements source.Judge.
func (j judge) Judge(_ context.Context, s *source.Subject,
	r *shoal.AccessRequest,
) (acl.Decision, error) {
	action := acl.Publish
	if r.Action == shoal.ActionSubscribe {
		action = acl.Subscribe
	}
	rules := rulesFor(j.now.Load().mosquitto, s, action, r.Topic)
	if len(rules) > 0 && rules[0].Allow && topics.Covers(rules[0].Filter, r.Topic) {
		return acl.Allowed, nil
	}
	if r.Restrict(rules) {
		return acl.Allowed, nil
	}
	for _, rule := range rules {
		if !rule.Allow {
			return acl.Denied, fmt.Errorf("%w %q", source.ErrDenied, "deny "+rule.Filter)
		}
		if topics.Covers(rule.Filter, r.Topic) {
			return acl.Allowed, nil
		}
	}
	return acl.NoMatch, nil
}

// rulesFor returns the rules of a client that concern an action on a TopicName or TopicFilter. The
// first one that matches a topic decides. The client's own rules come before the patterns, so they
// can allow what a pattern denies.
func rulesFor(m *userfile.MosquittoACL, s *source.Subject, action acl.Actions,
	topic string,
) (list []shoal.TopicRule) {
	var values *strings.Replacer
	add := func(rules []acl.Rule) {
		for i := range rules {
			r := &rules[i]
			filter := r.Filter
			if r.Actions&action == 0 {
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
	if s.UserName == "" {
		add(m.Anonymous)
	} else {
		add(m.Users[s.UserName])
	}
	if !strings.ContainsAny(s.UserName, "+#") && !strings.ContainsAny(s.ClientID, "+#") {
		add(m.Everybody)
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
	c.nameless = compile(append(m.Anonymous, m.Everybody...)...)
	for name, u := range c.users {
		u.rules = c.unknown
		if own := m.Users[name]; len(own) > 0 {
			u.rules = compile(append(own, m.Everybody...)...)
		}
	}
	return errors.Join(errs...)
}
