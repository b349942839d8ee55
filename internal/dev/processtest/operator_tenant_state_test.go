//go:build integration

package processtest

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShoalctlNamesTheStateOfATenant(t *testing.T) {
	t.Parallel()
	s := start(t, "-conf", withTenants(t))
	s.Await(t, started)
	s.ctl(0, "tenants", "set", "acme")
	require.NotContains(t, s.ctl(0, "users", "add", "cy", "--tenant", "acme"), "The tenant")
	require.Contains(t, s.ctl(0, "users", "add", "di", "--tenant", "acne"), "check its name")
	require.Contains(t, s.ctl(0, "clients", "--tenant", "acne"), "check its name")

	s.ctl(0, "tenants", "suspend", "acme", "-y")
	require.Contains(t, s.ctl(6, "users", "check", "ann", "publish", "t"), "is suspended")
	require.Contains(t, s.ctl(0, "users", "show", "ann"), "is suspended")
	require.Contains(t, s.ctl(6, "explain", "--tenant", "acme", "pump", "t"), "is suspended")
	require.Contains(t, s.ctl(0, "publish", "--tenant", "acme", "t", "x"), "state suspended")

	s.ctl(0, "tenants", "delete", "acme", "-y")
	require.Contains(t, s.ctl(0, "users", "edit", "di", "--tenant", "acme"), "state deleted")
}
