//go:build integration

package ldap_test

import (
	"strings"
	"testing"

	client "github.com/go-ldap/ldap/v3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

func TestSpellings(t *testing.T) {
	t.Parallel()
	// The server closes a connection on which it gets a larger request.
	server := testservers.Slapd(t, entries, "sockbuf_max_incoming 10000",
		"sockbuf_max_incoming_auth 10000")

	t.Run("an entry is one principal", func(t *testing.T) {
		for _, tc := range []struct{ attribute, filter string }{
			{"UID", ""},
			{"userid", ""},
			{"employeeNumber", ""},
			{"employeeNumber", "(mail=${name}@example.com)"},
		} {
			cfg := config(server)
			cfg.NameAttribute, cfg.UserFilter = tc.attribute, tc.filter
			a := open(t, cfg)
			names := []string{"ann", "ANN", " ann"}
			if tc.filter == "" {
				names = append(names, "ann ", "ａｎｎ")
			}
			for _, name := range names {
				assert.Equal(t, "ann", authtest.Login(t, a, user(name, "lovelace")).Name, tc)
			}
			require.NoError(t, a.Close())
		}
	})

	t.Run("names of attributes", func(t *testing.T) {
		cfg := config(server)
		cfg.NameAttribute, cfg.GroupAttribute = "MAIL", "commonName"
		cfg.Attributes = map[string]string{"tenant": "departmentnumber"}
		a := open(t, cfg)
		defer func() { require.NoError(t, a.Close()) }()
		p := authtest.Login(t, a, user("ann", "lovelace"))
		require.Equal(t, "ann@example.com", p.Name)
		require.Equal(t, "t1", p.Attributes["tenant"])
	})

	t.Run("bind names of Active Directory reach the server", func(t *testing.T) {
		for _, name := range []string{"shoal@example.com", `EXAMPLE\shoal`} {
			cfg := config(server)
			cfg.BindDN = name
			a := open(t, cfg)
			_, err := a.Authenticate(t.Context(), user("ann", "lovelace"))
			var answer *client.Error
			require.ErrorAs(t, err, &answer)
			require.EqualValues(t, client.LDAPResultInvalidDNSyntax, answer.ResultCode,
				"OpenLDAP knows only DNs")
			require.NoError(t, a.Close())
		}
	})

	t.Run("input is no outage", func(t *testing.T) {
		cfg := config(server)
		cfg.Source.WhenDown = source.Allow
		a := open(t, cfg)
		defer func() { require.NoError(t, a.Close()) }()
		for range 6 {
			_, err := a.Authenticate(t.Context(), user("ann", strings.Repeat("x", 30_000)))
			require.Error(t, err)
		}
		require.Equal(t, "ann", authtest.Login(t, a, user("ANN", "lovelace")).Name)
		require.Zero(t, a.Stats().Failures)
	})
}
