package builtin_test

import (
	"io/fs"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/packets"
)

func TestUsersOfTenants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		ann := builtin.User{Name: "ann", Tenant: "acme", Rules: rules(t, "allow both to/%c; allow both all")}
		c := r.connect("ann", r.create(ann))
		r.create(builtin.User{Name: "bob", Tenant: "acme 2"})
		r.create(builtin.User{Name: "cy"})
		_, _, err := r.Create(t.Context(), builtin.User{Name: "x", Tenant: "a/b"}, "")
		require.ErrorIs(t, err, fs.ErrInvalid)
		require.Equal(t, []string{"ann"}, r.names(builtin.ListOptions{Tenant: "acme"}))

		c.Subscribe(1, "$share/g/to/"+c.Ack.Properties.AssignedClientIdentifier.Value)
		preview := func(tenant, text string) builtin.Effect {
			e, err := r.Preview(t.Context(), builtin.Change{User: &builtin.User{Name: "ann", Tenant: tenant, Rules: rules(t, text)}})
			require.NoError(t, err)
			return e
		}
		require.Equal(t, builtin.Effect{Clients: 1}, preview("acme", "allow both to/%c"))
		require.Equal(t, builtin.Effect{Clients: 1, Losing: 1}, preview("acme", "allow both all"))
		require.Equal(t, builtin.Effect{Clients: 1, Disconnected: 1}, preview("", "allow both #"))
		for topic, want := range map[string]string{"all": "has the rule", "$shoal/tenant/acme/all": `of the tenant "acme"`} {
			v, err := r.Explain(t.Context(), "ann", shoal.AccessRequest{Action: shoal.ActionPublish, Topic: topic})
			require.NoError(t, err)
			require.Contains(t, v.Reason, want)
		}

		for _, format := range []builtin.Format{builtin.YAML, builtin.CSV} {
			other := start(t, builtin.Config{})
			other.mustImport(builtin.ImportOptions{}, r.export(format, true))
			require.Equal(t, r.export(builtin.YAML, true), other.export(builtin.YAML, true))
			require.Equal(t, []string{"bob"}, other.names(builtin.ListOptions{Tenant: "acme 2"}))
		}
		require.NotContains(t, r.export(builtin.MosquittoPasswords, true), "ann:")
		require.NotContains(t, r.export(builtin.MosquittoACL, false), "user ann")
		for _, text := range []string{"users: {x: {tenant: }}", "users: {x: {tenant: ''}}", "users: {x: {tenant: [a, b]}}", "name,password,tenant\nx,pw,#"} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(text)...)
			require.ErrorContains(t, err, "tenant", text)
		}

		r.edit("ann", func(u *builtin.User) { u.Tenant = "acme 2" })
		c.ExpectDisconnect(packets.NotAuthorized)
		require.ErrorIs(t, r.DeleteTenant(t.Context(), ""), fs.ErrInvalid)
		require.NoError(t, r.DeleteTenant(t.Context(), "acme"))
		require.Len(t, r.names(builtin.ListOptions{}), 3)
		require.NoError(t, r.DeleteTenant(t.Context(), "acme 2"))
		require.Equal(t, []string{"cy"}, r.names(builtin.ListOptions{}))
	})
}
