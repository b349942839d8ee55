//go:build integration

package processtest

import (
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

func forLoopback(c *x509.Certificate) {
	c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
}

func (s *server) token() string {
	token, err := os.ReadFile(filepath.Join(s.dir, "operator.token"))
	require.NoError(s.t, err)
	return strings.TrimSpace(string(token))
}

// request sends a request with the operator's token, or as a user with a name and a password.
func (s *server) request(status int, line, body string, user ...string) string {
	s.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	r, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.http+path,
		strings.NewReader(body))
	require.NoError(s.t, err)
	r.Header.Set("Authorization", "Bearer "+s.token())
	if len(user) > 0 {
		r.SetBasicAuth(user[0], user[1])
	}
	answer, err := http.DefaultClient.Do(r)
	require.NoError(s.t, err)
	defer func() { _ = answer.Body.Close() }()
	text, err := io.ReadAll(answer.Body)
	require.NoError(s.t, err)
	require.Equal(s.t, status, answer.StatusCode, "%s: %s", line, text)
	return string(text)
}

// A change through one broker takes effect on another one that has the same users.
func TestUsersInRedis(t *testing.T) {
	t.Parallel()
	conf := write(t, "auth-redis.yml", fmt.Sprintf(
		"redis-options: {addr: %q}\nauth-mode: 1\nacl-mode: 1\npassword-hash: 0",
		testservers.Redis(t).Addr()))
	var servers []*server
	for range 2 {
		s := start(t, "-auth-way", "1", "-auth-ds", "1", "-auth-path", conf)
		s.Await(t, started)
		servers = append(servers, s)
	}
	const users = " /api/v1/auth/users"
	servers[0].request(200, "POST"+users, `{"username":"ann","password":"pw","allow":true}`)
	servers[0].request(200, "POST"+users+"/ann/acl", `{"topic":"a/#","access":3}`)
	c := servers[1].connect("c")
	require.False(t, c.Publish(1, "a/b", "x").IsError())
	servers[0].request(200, "PUT"+users+"/ann/acl", `{"topic":"a/#","access":1}`)
	for end := time.Now().Add(30 * time.Second); c.Publish(1, "a/b", "x") != packets.NotAuthorized; {
		require.True(t, time.Now().Before(end), "the rule is still cached")
	}
	servers[0].request(200, "DELETE"+users+"/ann", "")
	c.ExpectDisconnect(packets.NotAuthorized)
}

// usersFile returns a configuration with a dashboard-users.json, in which ann has a password.
func usersFile(t *testing.T, pw string) (conf, users string) {
	t.Helper()
	hash, err := password.Make(password.Bcrypt, []byte(pw))
	require.NoError(t, err)
	users = write(t, "users.json",
		`[{"username":"ann","hash":"`+hash+`","role":"admin","created_at":1700000000}]`)
	return write(t, "shoal.yml", "dashboard: {users-file: "+users+"}"), users
}

func TestPasswordOfADashboardUserChanges(t *testing.T) {
	t.Parallel()
	conf, users := usersFile(t, "first")
	s := start(t, "-conf", conf)
	s.Await(t, started)
	s.request(200, "POST /dashboard/profile/password",
		`{"old_password":"first","new_password":"the second"}`, "ann", "first")
	s.request(401, "GET /api/v2/bans", "", "ann", "first")
	s.request(401, "GET /api/v2/bans", "", "bob", "the second")
	requirePrivate(t, users)
	content, err := os.ReadFile(users) //nolint:gosec // of this test
	require.NoError(t, err)
	require.Contains(t, string(content), `"created_at": 1700000000`)
	again := start(t, "-conf", conf)
	again.Await(t, started)
	again.request(200, "POST /api/v2/bans", `{"user":"u"}`, "ann", "the second")
}

func TestReloadRemovesADashboardUser(t *testing.T) {
	t.Parallel()
	conf, users := usersFile(t, "first")
	s := start(t, "-conf", conf)
	s.Await(t, started)
	s.request(200, "GET /api/v2/bans", "", "ann", "first")
	require.NoError(t, os.WriteFile(users, []byte("[]"), 0o600))
	s.Signal(t, syscall.SIGHUP)
	s.Await(t, "reloaded")
	s.request(401, "GET /api/v2/bans", "", "ann", "first")
}
