//go:build integration

package mysql_test

import (
	"testing"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/internal/sqltest"
	"github.com/shoalmq/shoal/auth/mysql"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

var database = sqltest.Database{
	Name: "mysql", Driver: "mysql", Quote: "`", NarrowType: "VARCHAR(50) CHARACTER SET latin1",
	DSN: func(server *testservers.Server) string {
		return "root@tcp(" + server.Addr() + ")/shoal"
	},
	New: func(cfg sqltest.Config) (*source.Authenticator, error) {
		return mysql.New(mysql.Config(cfg))
	},
}

func TestContract(t *testing.T) {
	database.Run(t, testservers.MariaDB(t))
}

func BenchmarkLogin(b *testing.B) {
	database.Benchmark(b, testservers.MariaDB(b), authtest.BenchmarkLogins)
}

func BenchmarkPublish(b *testing.B) {
	database.Benchmark(b, testservers.MariaDB(b), authtest.BenchmarkPublishes)
}
