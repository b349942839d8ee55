package admin_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/builtin"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

// tryBuiltinUsers manages users through one node, and logs in at another.
func tryBuiltinUsers(t *testing.T, s *scene) {
	s.expect(http.StatusNotImplemented, "GET /api/v2/users", "", "type builtin")
	var users [2]*builtin.Users
	for i := range users {
		var err error
		users[i], err = builtin.New(builtin.Config{})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, users[i].Close()) })
		users[i].Attach(s.c.Node(i).Broker())
	}
	f := newFace(t, admin.Config{
		Broker: s.c.Node(0).Broker(), BuiltinUsers: func() *builtin.Users { return users[0] },
	})
	f.done = s.done
	require.Equal(t, http.StatusUnauthorized, f.send("", "GET /api/v2/users", "").Code)
	require.Equal(t, http.StatusForbidden, f.send(reader, "GET /api/v2/users/export", "").Code)

	f.ok("POST /api/v2/user-group", `{"name":"g","rules":["allow subscribe news"]}`)
	f.expect(http.StatusConflict, "POST /api/v2/user-group", `{"name":"g"}`, "exists already")
	f.ok("GET /api/v2/user-group?name=g", "", "allow subscribe news")
	f.ok("GET /api/v2/user-groups", "", `"g"`)
	f.expect(http.StatusBadRequest, "POST /api/v2/users", `{"name":"a","rules":["a/#"]}`, "is not a rule")
	ann := parse[api.UserWithPassword](t, f.ok("POST /api/v2/users",
		`{"name":"ann","groups":["g"],"rules":["allow both a/#"],"attributes":{"k":"v"}}`))
	p, err := users[1].Authenticate(t.Context(),
		&shoal.Credentials{UserName: "ann", Password: []byte(ann.Password)})
	require.NoError(t, err)
	publish := &shoal.AccessRequest{Principal: p, Action: shoal.ActionPublish, Topic: "a/b"}
	require.NoError(t, users[1].Authorize(t.Context(), publish))
	const access = "GET /api/v2/user/access?name=ann&action=publish&topic=a/b"
	f.ok(access, "", `"allowed":true`, `"rule":"allow both a/#"`)

	narrow := fmt.Sprintf(`{"name":"ann","version":%q,"rules":[]}`, ann.Version)
	f.ok("POST /api/v2/user", narrow, `"groups":["g"]`, `"k":"v"`)
	require.Error(t, users[1].Authorize(t.Context(), publish))
	f.ok(access, "", `"allowed":false`)
	f.expect(http.StatusConflict, "POST /api/v2/user", narrow, "somebody else")
	f.expect(http.StatusBadRequest, "POST /api/v2/user", `{"name":"ann"}`, "version is missing")
	require.NotContains(t, f.ok("POST /api/v2/user/password", `{"name":"ann","password":"chosen"}`),
		"password")
	require.Error(t, users[1].Review(t.Context(), p))

	f.ok("POST /api/v2/users/preview", `{"group":{"name":"g"}}`, "This affects 1 client.")
	f.expect(http.StatusBadRequest, "POST /api/v2/users/preview", `{}`)
	f.expect(http.StatusBadRequest, "POST /api/v2/users/preview", `{"group":{"name":"g","rules":["x"]}}`)
	f.expect(http.StatusNotFound, "POST /api/v2/users/preview", `{"user":{"name":"nobody"}}`)
	f.ok("GET /api/v2/user-policy", "", `"version":"0"`)
	f.ok("POST /api/v2/user-policy", `{"version":"0","order":"as-written"}`, "as-written")
	f.expect(http.StatusConflict, "POST /api/v2/user-policy", `{"version":"0"}`)
	f.expect(http.StatusBadRequest, "POST /api/v2/users/import?file=u.csv", "name\nbob\ncat",
		`\nu.csv:2: `, `\nu.csv:3: `)
	lines := strings.Split(f.ok("POST /api/v2/users/import?generate_passwords=true", "name\nbob\ncat",
		`"kind":"progress"`, `"kind":"ended","created":2`), "\n")
	generated := strings.Fields(parse[api.ImportEvent](t, lines[1]).Passwords)
	require.Len(t, generated, 3)
	f.ok("GET /api/v2/users?limit=2", "", `"next":"bob"`)
	shown := f.ok("GET /api/v2/users?search=A", "", `"ann"`, `"cat"`) +
		f.ok("GET /api/v2/user?name=ann", "") + f.ok("GET /api/v2/users/export?format=csv", "") +
		f.ok("GET /api/v2/actions", "") + f.log.String()
	for _, secret := range []string{ann.Password, "chosen", generated[1], "$"} {
		require.NotContains(t, shown, secret)
	}
	require.Contains(t, f.log.String(), `action="change user" by=olga`)
	f.ok("GET /api/v2/users/export?hashes=true", "", "$argon2id$")

	f.expect(http.StatusConflict, "DELETE /api/v2/user-group?name=g", "", "has members")
	f.expect(http.StatusConflict, "DELETE /api/v2/user?name=ann&version="+ann.Version, "")
	f.ok("DELETE /api/v2/user?name=ann", "")
	f.expect(http.StatusNotFound, "GET /api/v2/user?name=ann", "")
	f.ok("DELETE /api/v2/user-group?name=g", "")
}
