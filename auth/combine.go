package auth

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// Principals returns the Principals that the members of [First] and [All] have returned for a
// client. For any other Principal it returns only that one. Hooks can use it to find the Data
// of a certain Authenticator.
func Principals(p *shoal.Principal) []*shoal.Principal {
	f, ok := of(p)
	if !ok {
		return []*shoal.Principal{p}
	}
	var list []*shoal.Principal
	for _, m := range f.members {
		if m == nil {
			continue
		}
		for _, p := range Principals(m) {
			if !slices.Contains(list, p) {
				list = append(list, p)
			}
		}
	}
	return list
}

// findings is the Data of a combined Principal. It has the Principal that each member returned, or
// nil for members that were not called.
type findings struct {
	by      *members
	members []*shoal.Principal
	name    string // of the combined Principal
}

// IsUnverified tells the broker whether no member has checked the name of the client.
func (f *findings) IsUnverified() bool {
	return !slices.ContainsFunc(f.members, func(p *shoal.Principal) bool {
		return p != nil && p.Name == f.name && !access.IsUnverified(p.Data)
	})
}

func of(p *shoal.Principal) (f *findings, ok bool) {
	if p != nil {
		f, ok = p.Data.(*findings)
	}
	return f, ok
}

// links is embedded in a combination, so that the broker finds the sources among its members.
type links = access.LinkHandle

func linksOf(all []shoal.Authenticator) links {
	var found []*access.Link
	for _, a := range all {
		if p, ok := a.(permissions); ok {
			found = append(found, access.LinksOf(p.Authorizer)...)
		}
		found = append(found, access.LinksOf(a)...)
	}
	return access.NewLinkHandle(found...)
}

// members are the authenticators that were combined.
type members []shoal.Authenticator

// findings returns the Principals in p by member. It returns nil if p has only a name, for example
// for the will of a client whose node was lost.
func (m *members) findings(p *shoal.Principal) []*shoal.Principal {
	if f, ok := of(p); ok && f.by == m {
		return f.members
	}
	return nil
}

// principal returns a Principal that contains those of the members. It expires when the first of
// them expires. If several members have set ClientID, Tenant, MountPoint, Limits or the same
// attribute, the first one is used.
func (m *members) principal(name string, found []*shoal.Principal) *shoal.Principal {
	p := &shoal.Principal{Name: name, Data: &findings{m, found, name}}
	for _, f := range found {
		if f == nil {
			continue
		}
		if !f.Expires.IsZero() && (p.Expires.IsZero() || f.Expires.Before(p.Expires)) {
			p.Expires = f.Expires
		}
		p.Tenant = cmp.Or(p.Tenant, f.Tenant)
		p.MountPoint = cmp.Or(p.MountPoint, f.MountPoint)
		p.Limits = cmp.Or(p.Limits, f.Limits)
		for name, value := range f.Attributes {
			if _, ok := p.Attributes[name]; !ok {
				if p.Attributes == nil {
					p.Attributes = make(map[string]string)
				}
				p.Attributes[name] = value
			}
		}
		p.Groups = append(p.Groups, f.Groups...)
		p.ClientID = cmp.Or(p.ClientID, f.ClientID)
	}
	return p
}

// part returns the Principal that member i returned for the client.
func (m *members) part(p *shoal.Principal, i int) *shoal.Principal {
	if found := m.findings(p); found != nil {
		return found[i]
	}
	return p
}

// credentials returns c with the Principal that member i returned.
func (m *members) credentials(c *shoal.Credentials, i int) *shoal.Credentials {
	if c.Principal == nil {
		return c
	}
	own := *c
	own.Principal = m.part(c.Principal, i)
	return &own
}

// authorize calls member i if it is an Authorizer.
func (m *members) authorize(ctx context.Context, r *shoal.AccessRequest, i int) error {
	z, ok := (*m)[i].(shoal.Authorizer)
	if !ok {
		return nil
	}
	own := *r
	own.Principal = m.part(r.Principal, i)
	return z.Authorize(ctx, &own)
}

// StateOf implements access.GroupRules.
func (m *members) StateOf(ctx context.Context, g access.Group) (state access.GroupState) {
	for _, member := range *m {
		z, _ := member.(shoal.Authorizer)
		if p, ok := member.(permissions); ok {
			z = p.Authorizer
		}
		state = max(state, access.GroupStateIn(ctx, z, g))
	}
	return state
}

// groupOf returns the shared group that a request wants to join.
func groupOf(r *shoal.AccessRequest) access.Group {
	if r.Principal == nil {
		return access.Group{ShareName: r.Group}
	}
	return access.Group{Tenant: r.Principal.Tenant, ShareName: r.Group}
}

// Review implements shoal.Reviewer. The client may stay if all members that have accepted it agree.
func (m *members) Review(ctx context.Context, p *shoal.Principal) (unknown error) {
	for i, found := range m.findings(p) {
		r, ok := (*m)[i].(shoal.Reviewer)
		if !ok || found == nil {
			continue
		}
		switch err := r.Review(ctx, found); {
		case errs.IsUndecided(err): // another member may refuse the client
			unknown = err
		case err != nil:
			return err
		}
	}
	return unknown
}

// userExists asks member i whether a user exists.
func (m *members) userExists(ctx context.Context, name string, i int) (bool, error) {
	if c, ok := (*m)[i].(shoal.UserChecker); ok {
		return c.UserExists(ctx, name)
	}
	return false, errors.ErrUnsupported
}

// findPrincipal asks member i for the Principal of a user.
func (m *members) findPrincipal(ctx context.Context, named *shoal.Principal, i int,
) (*shoal.Principal, error) {
	f, ok := (*m)[i].(shoal.PrincipalFinder)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	p, err := f.FindPrincipal(ctx, named)
	if err == nil && p == nil {
		return nil, errors.ErrUnsupported
	}
	return p, err
}

// AuthenticationMethods returns the methods of all members, without duplicates.
func (m *members) AuthenticationMethods() (names []string) {
	for _, a := range *m {
		if e, ok := a.(shoal.EnhancedAuthenticator); ok {
			for _, name := range e.AuthenticationMethods() {
				if !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
		}
	}
	return names
}

// offering returns the first member that supports a method.
func (m *members) offering(method string) (int, shoal.EnhancedAuthenticator, error) {
	for i, a := range *m {
		if e, ok := a.(shoal.EnhancedAuthenticator); ok &&
			slices.Contains(e.AuthenticationMethods(), method) {
			return i, e, nil
		}
	}
	return 0, nil, &shoal.Error{
		ReasonCode: packets.BadAuthenticationMethod,
		Reason:     "unknown authentication method",
	}
}

// exchange is an exchange of one member. It replaces the resulting Principal by the combined one.
type exchange struct {
	shoal.AuthenticationExchange
	principal func(*shoal.Principal) *shoal.Principal
}

func (x exchange) Step(ctx context.Context, data []byte) (shoal.AuthenticationStep, error) {
	step, err := x.AuthenticationExchange.Step(ctx, data)
	if err == nil && step.Done {
		step.Principal = x.principal(step.Principal)
	}
	return step, err
}

// orNamed returns p or, if p is nil, a Principal with the User Name of the client.
func orNamed(p *shoal.Principal, c *shoal.Credentials) *shoal.Principal {
	if p == nil {
		return &shoal.Principal{Name: c.UserName}
	}
	return p
}

// full has the interfaces that a combination can implement.
type full interface {
	shoal.Authenticator
	shoal.Reviewer
	shoal.UserChecker
	shoal.PrincipalFinder
	shoal.Authorizer
	shoal.EnhancedAuthenticator
}

// combine returns f, without the interface Authorizer if no member implements it. If there are no
// members, or one of them is nil, it returns nil, which shoal.New refuses.
func combine(f full, a []shoal.Authenticator) shoal.Authenticator {
	if len(a) == 0 || slices.Contains(a, nil) {
		return nil
	}
	if slices.ContainsFunc(a, func(a shoal.Authenticator) bool {
		_, ok := a.(shoal.Authorizer)
		return ok
	}) {
		return f
	}
	return struct {
		shoal.Authenticator
		shoal.Reviewer
		shoal.UserChecker
		shoal.EnhancedAuthenticator
		*links
	}{f, f, f, f, new(linksOf(a))}
}
