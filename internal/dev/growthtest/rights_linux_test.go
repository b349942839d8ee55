//go:build integration

package growthtest

import (
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// rightsRows returns the rows for changes of permissions, and for long lists of access
// rules.
func rightsRows() []row {
	return []row{
		{"http-change-users", 200, on(inMemory+withUsers, changeUsers), nil},
		{"mqtt-acl-subscribe", 1000, subscribeByRules(aclFileOf), []reference{
			{"no rules", subscribeByRules(func(r *run, _ int) *client {
				r.serve(inMemory)
				return r.connect("backend")
			})},
		}},
		{"mqtt-rules-subscribe", 1000, subscribeByRules(usersFileOf), nil},
	}
}

func login(name, password string) *packets.Connect {
	return &packets.Connect{ClientID: name, UserName: packets.Some(name), Password: []byte(password)}
}

// changeUsers gives each of n users another rule, while each has a client with a subscription.
func changeUsers(r *run, n int) {
	versions := make([]string, n)
	for i := range n {
		var created struct{ Password, Version string }
		answer := r.call(http.MethodPost, "users",
			fmt.Sprintf(`{"name": "u%d", "rules": ["allow subscribe site/+/value"]}`, i))
		require.NoError(r, json.Unmarshal(answer, &created))
		versions[i] = created.Version
		r.connectWith(login(fmt.Sprint("u", i), created.Password), fmt.Sprintf(values, i))
	}
	r.measure(func() {
		for i, version := range versions {
			r.call(http.MethodPost, "user",
				fmt.Sprintf(`{"name": "u%d", "version": %q, "rules": ["allow subscribe site/#"]}`, i, version))
		}
	})
}

// subscribeByRules measures a subscription with a wildcard for each of n rules. start returns a
// client that has these rules.
func subscribeByRules(start func(r *run, n int) *client) work {
	return func(r *run, n int) {
		c := start(r, n)
		r.measure(func() {
			for _, format := range []string{"site/%d/#", "site/%d/+", "site/%d/+/unit"} {
				c.subscribe(n, format)
			}
		})
	}
}

func aclFileOf(r *run, n int) *client {
	r.serve(inMemory, "-acl-file", r.file("acl", lines(n, aclLine)), "-allow-anonymous")
	return r.connect("backend")
}

func usersFileOf(r *run, n int) *client {
	path := r.file("users.yml", "users:\n  backend:\n    password: '"+r.hash()+"'\n    rules:\n"+
		lines(n, "      - {allow: subscribe, topic: site/%d/#}"))
	r.serve(inMemory + "sources: {devices: {type: file, path: " + path + "}}")
	return r.connectWith(login("backend", "secret"))
}
