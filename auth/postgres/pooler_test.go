//go:build integration

package postgres_test

import (
	"os"
	"regexp"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/internal/sqltest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// behindPgBouncer logs in with several Authenticators at once, as the nodes of a cluster do.
func behindPgBouncer(t *testing.T, server *testservers.Server) {
	pooler := testservers.PgBouncer(t, server)
	var logins sync.WaitGroup
	for range 10 {
		a := database.Open(t, sqltest.Config{DSN: database.DSN(pooler)})
		logins.Go(func() {
			_, err := a.Authenticate(t.Context(), sqltest.User(authtest.User, authtest.Password))
			assert.NoError(t, err)
			assert.NoError(t, a.Close())
		})
	}
	logins.Wait()
}

func queriesOfTheManual(t *testing.T, server *testservers.Server) {
	page, err := os.ReadFile("../../docs/server.md")
	require.NoError(t, err)
	query := func(key string) string {
		found := regexp.MustCompile(key+`: (SELECT .*)`).FindAllSubmatch(page, -1)
		require.Len(t, found, 1, "this test knows one %s", key)
		return string(found[0][1])
	}
	do := database.Executor(t, server)
	do("CREATE TABLE customers AS SELECT 'anna' AS login, 'secret' AS hash")
	do("CREATE TABLE grants AS SELECT 'anna' AS login, 'shop/anna/#' AS filter")
	a := database.Open(t, sqltest.Config{
		DSN: database.DSN(server), UserQuery: query("user-query"), RulesQuery: query("rules-query"),
	})
	defer func() { require.NoError(t, a.Close()) }()
	p, err := a.Authenticate(t.Context(), sqltest.User("anna", "secret"))
	require.NoError(t, err)
	for _, action := range []shoal.Action{shoal.ActionPublish, shoal.ActionSubscribe} {
		request := sqltest.Publish(p, "shop/anna/1")
		request.Action = action
		require.NoError(t, a.Authorize(t.Context(), request))
		request.Topic = "shop/ben/1"
		require.Error(t, a.Authorize(t.Context(), request))
	}
}
