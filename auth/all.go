package auth

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
)

// All returns an Authenticator that accepts a client only if all members accept it. It calls
// them in order and stops at the first refusal. The client gets the name of the first Principal
// that a member returned. All members that are an Authorizer decide what the client may do;
// they are called in order as well, until one refuses. To join a shared group, a client needs a
// rule that names the group only in the members whose rules name it.
//
// A client with an Authentication Method must be accepted by the Authenticate method of all
// members but one. The first member that supports the method then performs the enhanced
// authentication.
//
// A user counts as deleted if one member that is a [shoal.UserChecker] says so. A member is not
// asked if it has ever given a client a different name than the combination did, because its user
// names are then not comparable. Before the first login, only the first member is asked.
//
// If there are no members, or one of them is nil, All returns nil, and shoal.New returns an
// error.
//
// An offline client's user is found if all members are a [shoal.PrincipalFinder] that finds it.
func All(a ...shoal.Authenticator) shoal.Authenticator {
	return combine(&all{members: a, links: linksOf(a), renames: make([]atomic.Bool, len(a))}, a)
}

// Authorized returns an Authenticator in which the argument a authenticates clients, and z decides
// what they may publish and subscribe to. If a is also an Authorizer, it is called before z, and
// both can refuse.
func Authorized(a shoal.Authenticator, z shoal.Authorizer) shoal.Authenticator {
	if a == nil || z == nil {
		return nil
	}
	return All(a, permissions{z})
}

// permissions makes an Authorizer usable as a member of All.
type permissions struct{ shoal.Authorizer }

// Authenticate accepts all clients, and leaves their name to the other members.
func (permissions) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return nil, nil //nolint:nilnil // as the interface allows
}

type all struct {
	members
	links
	// hasLogin is set after the first login. Until then, renames says nothing.
	hasLogin atomic.Bool
	// renames says for each member whether it has given a client another name than the combination.
	renames []atomic.Bool
}

// Authenticate implements shoal.Authenticator.
func (a *all) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	found, err := a.ask(ctx, c, -1)
	if err != nil {
		return nil, err
	}
	return a.together(found, c), nil
}

// ask calls all members except the one with the index but, and returns their Principals.
func (a *all) ask(ctx context.Context, c *shoal.Credentials, but int) ([]*shoal.Principal, error) {
	found := make([]*shoal.Principal, len(a.members))
	for i, m := range a.members {
		if i == but {
			continue
		}
		var err error
		found[i], err = m.Authenticate(ctx, a.credentials(c, i))
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// together returns the combined Principal of a client that all members have accepted.
func (a *all) together(found []*shoal.Principal, c *shoal.Credentials) *shoal.Principal {
	var who *shoal.Principal
	for _, p := range found {
		if p != nil {
			who = p
			break
		}
	}
	who = orNamed(who, c)
	for i, p := range found {
		switch {
		case p == nil: // this member relies on the name from the others
			found[i] = who
		case p.Name != who.Name:
			a.renames[i].Store(true)
		}
	}
	a.hasLogin.Store(true)
	return a.principal(who.Name, found)
}

// Authorize implements shoal.Authorizer.
func (a *all) Authorize(ctx context.Context, r *shoal.AccessRequest) (unknown error) {
	for i := range a.members {
		switch err := a.authorize(ctx, r, i); {
		// A later member may refuse the request. For a group, it would do so merely because this
		// member has not admitted the client.
		case errs.IsUndecided(err) && r.Group == "":
			unknown = err
		case err != nil:
			return err
		}
	}
	return unknown
}

// UserExists implements shoal.UserChecker.
func (a *all) UserExists(ctx context.Context, name string) (bool, error) {
	var exists bool
	unknown := errors.ErrUnsupported
	for i := range a.members {
		if a.renames[i].Load() || i > 0 && !a.hasLogin.Load() {
			continue
		}
		switch is, err := a.userExists(ctx, name, i); {
		case errors.Is(err, errors.ErrUnsupported):
		case err != nil:
			return false, err
		case !is:
			return false, nil
		default:
			exists = true
			unknown = nil
		}
	}
	return exists, unknown
}

// FindPrincipal implements shoal.PrincipalFinder. All members must find the user.
func (a *all) FindPrincipal(ctx context.Context, named *shoal.Principal) (*shoal.Principal, error) {
	found := make([]*shoal.Principal, len(a.members))
	for i, m := range a.members {
		if _, onlyAuthorizes := m.(permissions); onlyAuthorizes {
			continue
		}
		if a.renames[i].Load() {
			return nil, errors.ErrUnsupported
		}
		var err error
		found[i], err = a.findPrincipal(ctx, named, i)
		if err != nil {
			return nil, err
		}
	}
	return a.together(found, &shoal.Credentials{UserName: named.Name}), nil
}

// BeginAuthentication implements shoal.EnhancedAuthenticator.
func (a *all) BeginAuthentication(ctx context.Context, c *shoal.Credentials,
	method string,
) (shoal.AuthenticationExchange, error) {
	i, e, err := a.offering(method)
	if err != nil {
		return nil, err
	}
	found, err := a.ask(ctx, c, i)
	if err != nil {
		return nil, err
	}
	x, err := e.BeginAuthentication(ctx, a.credentials(c, i), method)
	if err != nil {
		return nil, err
	}
	return exchange{x, func(p *shoal.Principal) *shoal.Principal {
		found[i] = orNamed(p, c)
		return a.together(found, c)
	}}, nil
}
