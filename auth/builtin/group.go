package builtin

import (
	"context"
	"io/fs"
	"net/netip"
	"slices"

	"github.com/shoalmq/shoal/auth/acl"
)

// Group has rules, networks and limits for the users that name it.
type Group struct {
	Name     string // like that of a user, but without commas and semicolons
	Rules    []acl.Rule
	Networks []netip.Prefix // see User
	Limits   Limits
	Version  uint64
}

func (r *record) group() Group {
	return Group{
		Name: r.name(), Rules: r.rules, Networks: r.settings.Networks,
		Limits: Limits(r.settings.Limits), Version: r.version,
	}
}

func (r *record) setGroup(g *Group) {
	r.rules = g.Rules
	r.settings = settingsOf(g.Limits, g.Networks)
}

func (r *record) isMemberOf(group string) bool { return slices.Contains(r.groups, group) }

// Group returns a group.
func (u *Users) Group(ctx context.Context, name string) (Group, error) {
	r, err := u.get(ctx, groupPrefix+name)
	if err != nil {
		return Group{}, err
	}
	return r.group(), nil
}

// Groups returns groups as [Users.List] returns users.
func (u *Users) Groups(ctx context.Context, o ListOptions) (all []Group, next string, err error) {
	next, err = u.list(ctx, groupPrefix, o, func(r *record) { all = append(all, r.group()) })
	return all, next, err
}

// SetGroup creates a group if g.Version is 0. Otherwise it replaces the group, if that still has
// this version.
func (u *Users) SetGroup(ctx context.Context, g Group) (Group, error) {
	r, err := u.change(ctx, "set", groupPrefix+g.Name, g.Version, func(r *record) {
		r.setGroup(&g)
	})
	if err != nil {
		return Group{}, err
	}
	return r.group(), nil
}

// DeleteGroup deletes a group that has no members. A user who joins it at the same moment has no
// permissions until that is undone, or the group exists again.
func (u *Users) DeleteGroup(ctx context.Context, name string, version uint64) error {
	t, err := u.open(ctx)
	if err != nil {
		return err
	}
	if _, err := readerOf(t).existing(ctx, groupPrefix+name); err != nil {
		return err
	}
	if err := scan(ctx, t, userPrefix, "", func(r *record) error {
		if r.isMemberOf(name) {
			return failf(fs.ErrExist, "the group %q has members, such as %s; remove them from it first",
				name, r)
		}
		return nil
	}); err != nil {
		return err
	}
	return u.remove(ctx, groupPrefix+name, version)
}

// Policy is what applies to all users. At first it is the zero value.
type Policy struct {
	Order acl.Order  // which of several rules decides
	Rules []acl.Rule // for all clients, after their own
	// Anonymous accepts clients without a user name. AnonymousRules are their own rules.
	Anonymous      bool
	AnonymousRules []acl.Rule
	Version        uint64
}

func (r *record) policy() Policy {
	return Policy{
		Order: r.order, Rules: r.rules, Anonymous: r.anonymous, AnonymousRules: r.anonymousRules,
		Version: r.version,
	}
}

func (r *record) setPolicy(p *Policy) {
	r.order, r.rules = p.Order, p.Rules
	r.anonymous, r.anonymousRules = p.Anonymous, p.AnonymousRules
}

// Policy returns the policy.
func (u *Users) Policy(ctx context.Context) (Policy, error) {
	t, err := u.open(ctx)
	if err != nil {
		return Policy{}, err
	}
	r, err := readerOf(t)(ctx, policyKey)
	if err != nil {
		return Policy{}, err
	}
	return r.policy(), nil
}

// SetPolicy replaces the policy, if it still has p.Version.
func (u *Users) SetPolicy(ctx context.Context, p Policy) (Policy, error) {
	r, err := u.change(ctx, "set", policyKey, p.Version, func(r *record) { r.setPolicy(&p) })
	if err != nil {
		return Policy{}, err
	}
	return r.policy(), nil
}
