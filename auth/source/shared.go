package source

import (
	"context"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/topics"
)

// shareRules gives the embedded field of Authenticator a name that is not exported.
type shareRules = access.GroupHandle

// stateOfGroup says whether the rules name a shared group. A database, a service or a token tells
// only the rules of one user at a time, so there only Config.Everybody closes a group for all.
func (a *Authenticator) stateOfGroup(ctx context.Context, g access.Group) access.GroupState {
	if a.cfg.ACL == Anyone {
		return access.GroupNoRules
	}
	a.link.Join(ctx)
	state := a.named.StateOf(g)
	if all, ok := a.source.(access.GroupRules); ok {
		state = max(state, all.StateOf(ctx, g))
	}
	return state
}

// isClosed reports whether r is a subscription in a shared group that the rules name, or
// that the broker has closed.
func (a *Authenticator) isClosed(ctx context.Context, r *shoal.AccessRequest) bool {
	return r.Group != "" && (access.GroupJoining.IsRequired(ctx) || a.namesGroup(ctx, r))
}

// namesGroup reports whether the rules of this source name the group of r.
func (a *Authenticator) namesGroup(ctx context.Context, r *shoal.AccessRequest) bool {
	g := access.Group{ShareName: r.Group}
	if r.Principal != nil {
		g.Tenant = r.Principal.Tenant
	}
	return a.stateOfGroup(ctx, g) == access.GroupClosed
}

// mayJoin returns an error if the rules of a client keep it out of the group of r. closed says that
// any rule names the group.
func mayJoin(ctx context.Context, rules *acl.Access, r *shoal.AccessRequest, closed bool) error {
	switch d := rules.Joins(r); {
	case d == acl.Allowed:
		access.GroupJoining.Admit(ctx)
		return nil
	case d == acl.NoMatch && !closed:
		return nil
	}
	if rule := rules.Denial(r); rule != "" {
		return deniedBy(rule)
	}
	return access.ErrGroupClosed
}

// judgeJoining decides about a closed group. The Judge gets the filter with the ShareName, so that
// one which does not know of groups lets nobody in by the filter alone.
func (a *Authenticator) judgeJoining(
	ctx context.Context, j Judge, l *login, s *Subject, r *shoal.AccessRequest,
) (acl.Decision, error) {
	common := a.access(l, s, nil)
	if rule := common.Denial(r); rule != "" {
		return acl.Denied, deniedBy(rule)
	}
	if common.Joins(r) != acl.Allowed {
		if !a.namesGroup(ctx, r) { // the Judge may allow every topic, without meaning any group
			return acl.Denied, access.ErrGroupClosed
		}
		whole := *r
		whole.Topic = topics.Shared{Group: r.Group, Filter: r.Topic}.String()
		d, err := a.askJudge(ctx, j, s, &whole)
		if err != nil {
			return d, err
		}
		if d != acl.Allowed {
			return acl.Denied, access.ErrGroupClosed
		}
	}
	access.GroupJoining.Admit(ctx)
	return acl.Allowed, nil
}
