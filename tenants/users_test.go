package tenants_test

import (
	"io/fs"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

func TestTenantsWaitForTheirFormatLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.WithLevels(func(i int) (int, int) { return 1, min(4+i, 5) }))
		u, err := builtin.New(builtin.Config{})
		require.NoError(t, err)
		defer func() { require.NoError(t, u.Close()) }()
		u.Attach(c.Node(1).Broker())
		_, _, err = u.Create(t.Context(), builtin.User{Name: "cy"}, "")
		require.NoError(t, err)
		_, _, err = u.Create(t.Context(), builtin.User{Name: "ann", Tenant: "acme"}, "")
		require.ErrorContains(t, err, "level 5")
		_, err = u.Import(t.Context(), builtin.ImportOptions{RandomPasswords: true}, builtin.File{Data: []byte("name,password,tenant\nann,0123456789abcdefgh,acme")})
		require.ErrorContains(t, err, "level 5")
		_, err = u.Get(t.Context(), "cy")
		require.NoError(t, err)
		_, err = u.Get(t.Context(), "ann")
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}
