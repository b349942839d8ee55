package postgres_test

import (
	"fmt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/postgres"
	"github.com/shoalmq/shoal/auth/source"
)

func ExampleNew() {
	a, err := postgres.New(postgres.Config{
		DSN: "postgres://shoal:secret@127.0.0.1:5432/shoal",
		Source: source.Config{
			Order:     acl.LongestWins,
			Everybody: []acl.Rule{{Effect: acl.Allow, Filter: "home/%u/#"}},
		},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = a.Close() }()
	_, err = shoal.New(shoal.WithAuthenticator(a), shoal.WithListen("tcp://127.0.0.1:1883"))
	fmt.Println(err)
	// Output: <nil>
}
