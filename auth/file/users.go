package file

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// contents has the users and rules of the files. It is never changed.
type contents struct {
	users     map[string]*user
	anonymous bool
	unknown   *acl.List // for clients that are not in the file
	nameless  *acl.List // for anonymous clients
	unruled   bool      // there are no rules, so everything is allowed
	// mosquitto has the rules of an acl_file. anyName is set if there is no password_file.
	mosquitto *userfile.MosquittoACL
	judged    judgedRules // those rules, unless they are applied strictly
	anyName   bool
	typos     []userfile.Warning // in the users file or the acl_file
	named     access.GroupSet    // the shared groups in all rules
}

// noteGroups records the shared groups that some rules name in a tenant.
func (c *contents) noteGroups(tenant string, rules []acl.Rule) {
	if c.named == nil {
		c.named = make(access.GroupSet)
	}
	for _, r := range rules {
		c.named.Add(tenant, r.Filter)
	}
}

type user struct {
	user  source.User
	rules *acl.List
}

// User implements source.Source.
func (c *contents) User(_ context.Context, q *source.Query) (*source.User, error) {
	if q.Name == "" || c.anyName {
		if !c.anonymous {
			return nil, source.ErrUnknownUser
		}
		return &source.User{Verified: true, Superuser: c.unruled}, nil
	}
	u := c.users[q.Name]
	if u == nil {
		return nil, source.ErrUnknownUser
	}
	known := u.user
	known.Superuser = known.Superuser || c.unruled
	return &known, nil
}

// Rules implements source.Source.
func (c *contents) Rules(_ context.Context, s *source.Subject) (*acl.List, error) {
	if s.Name == "" {
		return c.nameless, nil
	}
	if u := c.users[s.Name]; u != nil {
		return u.rules, nil
	}
	return c.unknown, nil
}

// parseUsers parses a users file, and returns the users with their complete lists of rules.
func parseUsers(path string, data []byte) (*contents, error) {
	f := userfile.Parse(path, data)
	f.CheckComplete()
	errs := []error{f.Err()}
	compile := func(rules []acl.Rule) *acl.List {
		l, err := acl.Compile(f.Order, rules)
		if err != nil {
			errs = append(errs, err)
		}
		return l
	}
	c := &contents{anonymous: f.Anonymous, typos: f.Typos}
	c.users = make(map[string]*user, len(f.Users))
	c.unknown = compile(f.Rules)
	c.nameless = compile(f.AnonymousRules).Merge(c.unknown)
	c.noteGroups(access.AllTenants, f.Rules)
	c.noteGroups("", f.AnonymousRules)
	groups := make(map[string]*acl.List, len(f.Groups))
	for name, g := range f.Groups {
		c.noteGroups(access.AllTenants, g.Rules)
		groups[name] = compile(g.Rules)
	}
	for i, u := range f.Users {
		f.Users[i] = nil // so that a long file is not in memory twice
		c.noteGroups(u.Tenant, u.Rules)
		rules := compile(u.Rules)
		for _, name := range u.Groups {
			if g := f.Groups[name]; g != nil {
				rules = rules.Merge(groups[name])
				u.Inherit(g.Settings)
			}
		}
		known := userOf(u)
		known.user.Limits = u.Limits.ForClient()
		known.user.Networks = u.Networks
		known.rules = rules.Merge(c.unknown)
		c.users[u.Name] = known
	}
	return c, errors.Join(errs...)
}

// usersByName returns the users without their rules. The last one with a name counts.
func usersByName(all []*userfile.User) map[string]*user {
	users := make(map[string]*user, len(all))
	for _, u := range all {
		users[u.Name] = userOf(u)
	}
	return users
}

func userOf(u *userfile.User) *user {
	return &user{user: source.User{
		Hash: u.Hash, Disabled: u.Disabled, Superuser: u.Superuser, Attributes: u.Attributes,
		Tenant: u.Tenant, MountPoint: u.MountPoint, Groups: u.Groups,
	}}
}
