//go:build integration

package postgres_test

import (
	"testing"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/internal/sqltest"
	"github.com/shoalmq/shoal/auth/postgres"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

var database = sqltest.Database{
	Name: "postgres", Driver: "pgx", Quote: `"`, NarrowType: "INTEGER",
	DSN: func(server *testservers.Server) string {
		return "postgres://postgres@" + server.Addr() + "/postgres?sslmode=disable"
	},
	New: func(cfg sqltest.Config) (*source.Authenticator, error) {
		return postgres.New(postgres.Config(cfg))
	},
}

func TestContract(t *testing.T) {
	server := testservers.Postgres(t)
	database.Run(t, server)
	t.Run("queries of the manual", func(t *testing.T) { queriesOfTheManual(t, server) })
	t.Run("behind PgBouncer", func(t *testing.T) { behindPgBouncer(t, server) })
}

func BenchmarkLogin(b *testing.B) {
	database.Benchmark(b, testservers.Postgres(b), authtest.BenchmarkLogins)
}

func BenchmarkPublish(b *testing.B) {
	database.Benchmark(b, testservers.Postgres(b), authtest.BenchmarkPublishes)
}
