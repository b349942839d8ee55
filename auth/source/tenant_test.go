package source_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/packets"
)

func TestTenantOfUsers(t *testing.T) {
	of := func(company string) source.User {
		return source.User{Hash: "x", Attributes: map[string]string{"company": company}}
	}
	p := newPlace()
	p.users = map[string]source.User{
		"own": {Hash: "x", Tenant: "beta"}, "attribute": of("acme"), "leaves": of("acme"),
		"none": {Hash: "x"}, "empty": of(""), "levels": of("acme/x"), "wildcard": of("+"),
	}
	a := open(t, p, source.Config{TenantAttribute: "company", Anonymous: true, WhenDown: source.Allow})
	clients := make(map[string]*shoal.Principal)
	for name, want := range map[string]string{"own": "beta", "attribute": "acme", "leaves": "acme"} {
		who, err := a.Authenticate(t.Context(), user(name, "x"))
		require.NoError(t, err)
		require.Equal(t, want, who.Tenant)
		found, err := a.Lookup(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, want, found.Tenant)
		clients[name] = who
	}
	for _, name := range []string{"none", "empty", "levels", "wildcard", ""} {
		_, err := a.Authenticate(t.Context(), user(name, "x"))
		authtest.RequireCode(t, packets.NotAuthorized, err)
	}
	_, err := a.Lookup(t.Context(), "none")
	require.ErrorIs(t, err, source.ErrRefused)

	p.set(func() { p.users["attribute"], p.users["leaves"] = of("beta"), of("") })
	a.InvalidateAll()
	require.NoError(t, a.Review(t.Context(), clients["own"]))
	require.ErrorContains(t, a.Review(t.Context(), clients["attribute"]), "tenant")
	require.ErrorContains(t, a.Review(t.Context(), clients["leaves"]), "tenant")

	p.set(func() { p.err = errors.New("down") })
	_, err = a.Authenticate(t.Context(), user("stranger", "x"))
	authtest.RequireCode(t, packets.NotAuthorized, err)
}

// forAcme is a Judge that allows everything to one tenant.
type forAcme struct{ *place }

func (forAcme) Judge(_ context.Context, _ *source.Subject, r *shoal.AccessRequest) (acl.Decision, error) {
	if r.Principal.Tenant == "acme" {
		return acl.Allowed, nil
	}
	return acl.Denied, nil
}

func TestDecisionsAreCachedForEachTenant(t *testing.T) {
	a := open(t, forAcme{newPlace()}, source.Config{})
	for _, tenant := range []string{"acme", "beta", "", "acme"} {
		err := a.Authorize(t.Context(), publish(&shoal.Principal{Name: "ann", Tenant: tenant}, "a"))
		require.Equal(t, tenant == "acme", err == nil, tenant)
	}
}
