package auth

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// First returns an Authenticator that calls its members in order until one accepts the client.
// The reason code Banned (0x8A) stops the search at once. If no member accepts the client,
// First returns the error of the last one, unless a member could not decide (see
// [shoal.ErrTryAgain]): the client may then be accepted later, so that error is returned.
//
// If the member that accepted a client is an Authorizer, it decides what the client may do;
// otherwise the client may do everything. For the will of a client whose node was lost, that
// member is unknown, and it is enough if one member allows the message. A client with an
// Authentication Method is authenticated only by the first member that supports the method.
//
// A shared group that the rules of one member name is closed for the clients of all members. Only
// a rule of its own member can let a client join; see package auth/acl.
//
// A user counts as deleted only if all members are a [shoal.UserChecker] and say so, since any of
// them may have accepted that user.
//
// If there are no members, or one of them is nil, First returns nil, and shoal.New returns an
// error.
//
// An offline client's user is found if one member is a [shoal.PrincipalFinder] that finds it, and
// all others say that they do not have it.
func First(a ...shoal.Authenticator) shoal.Authenticator {
	return combine(&first{a, linksOf(a)}, a)
}

type first struct {
	members
	links
}

// Authenticate implements shoal.Authenticator.
func (f *first) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	var refused error
	for i, a := range f.members {
		p, err := a.Authenticate(ctx, f.credentials(c, i))
		if err == nil {
			return f.found(orNamed(p, c), i), nil
		}
		if !errs.IsUndecided(refused) {
			refused = err
		}
		if shoal.ReasonCodeOf(err, packets.NotAuthorized) == packets.Banned {
			return nil, err
		}
	}
	return nil, refused
}

// found returns the combined Principal of a client that member i has accepted as p.
func (f *first) found(p *shoal.Principal, i int) *shoal.Principal {
	found := make([]*shoal.Principal, len(f.members))
	found[i] = p
	return f.principal(p.Name, found)
}

// Authorize implements shoal.Authorizer.
func (f *first) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	found := f.findings(r.Principal)
	var refused error
	for i := range f.members {
		if known := found != nil; known && found[i] == nil {
			continue
		}
		err := access.GuardGroups(ctx, f, groupOf(r), func(ctx context.Context) error {
			return f.authorize(ctx, r, i)
		})
		if err == nil {
			return nil
		}
		if !errs.IsUndecided(refused) {
			refused = err
		}
	}
	return refused
}

// UserExists implements shoal.UserChecker.
func (f *first) UserExists(ctx context.Context, name string) (bool, error) {
	for i := range f.members {
		if exists, err := f.userExists(ctx, name, i); exists || err != nil {
			return exists, err
		}
	}
	return false, nil
}

// FindPrincipal implements shoal.PrincipalFinder. It is unknown which member has accepted a client,
// so all but one must say that they do not have the user.
func (f *first) FindPrincipal(ctx context.Context, named *shoal.Principal,
) (*shoal.Principal, error) {
	var candidates []int
	for i := range f.members {
		switch exists, err := f.userExists(ctx, named.Name, i); {
		case errs.IsUndecided(err):
			return nil, err
		case exists || err != nil:
			candidates = append(candidates, i)
		}
	}
	if len(candidates) != 1 {
		return nil, errors.ErrUnsupported
	}
	p, err := f.findPrincipal(ctx, named, candidates[0])
	if err != nil {
		return nil, err
	}
	return f.found(p, candidates[0]), nil
}

// BeginAuthentication implements shoal.EnhancedAuthenticator.
func (f *first) BeginAuthentication(ctx context.Context, c *shoal.Credentials,
	method string,
) (shoal.AuthenticationExchange, error) {
	i, e, err := f.offering(method)
	if err != nil {
		return nil, err
	}
	x, err := e.BeginAuthentication(ctx, f.credentials(c, i), method)
	if err != nil {
		return nil, err
	}
	return exchange{x, func(p *shoal.Principal) *shoal.Principal {
		return f.found(orNamed(p, c), i)
	}}, nil
}
