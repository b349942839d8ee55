package admin_test

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
)

var wildcard = regexp.MustCompile(`{[^}]*}`)

func elsewhere(r *http.Request) { r.RemoteAddr = "203.0.113.7:4711" }

func TestEveryChangeNeedsTheRoleOperateAndIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFace(t, admin.Config{Broker: broker(t)})
		changes := 0
		for _, r := range f.h.Routes() {
			line := wildcard.ReplaceAllString(r.Pattern, "x")
			if strings.Contains(line, "/dashboard/") || line == "GET /api/v2/caller" {
				continue
			}
			require.Contains(t, []int{401, 403}, f.send("", line, "{}", elsewhere).Code, line)
			if strings.HasPrefix(line, "GET") && line != "GET /api/v2/backup" {
				continue
			}
			changes++
			require.Equal(t, http.StatusUnauthorized, f.send("", line, "{}").Code, "%s on loopback", line)
			f.log.Reset()
			require.Equal(t, http.StatusForbidden, f.send(reader, line, "{}").Code, line)
			if line != "POST /api/v2/users/preview" { // it changes nothing
				require.Contains(t, f.log.String(), "by=rita address=127.0.0.1:4711", line)
			}
			for _, foreign := range []func(*http.Request){
				header("Sec-Fetch-Site", "cross-site"), header("Sec-Fetch-Site", "same-site"),
				header("Origin", "http://localhost:3000"),
			} {
				w := f.send(operator, line, "{}", foreign)
				require.Contains(t, w.Body.String(), "other sites", line)
				require.Empty(t, w.Header().Get("Access-Control-Allow-Origin"))
			}
		}
		require.Greater(t, changes, 25)
	})
}

func TestPayloadsNeedCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := broker(t)
		f := newFace(t, admin.Config{Broker: b, OpenComqttLists: true, Nodes: func() []admin.Node {
			return []admin.Node{{}}
		}})
		conn, err := b.Dial(t.Context())
		require.NoError(t, err)
		connect(t, conn, "c").Subscribe(1, "t")
		require.NoError(t, b.Publish(t.Context(),
			shoal.Message{TopicName: "t", Payload: []byte("secret"), QoS: 1, Retain: true}))
		for _, path := range []string{
			"v2/retained?payloads=true", "v2/client?client_id=c&payloads=true",
			"v2/client/messages?client_id=c&payloads=true", "v2/watch?filter=t&seconds=1",
			"v1/mqtt/retained", "v1/cluster/retained", "v1/mqtt/clients", "v1/mqtt/clients/c",
			"v1/cluster/clients", "v1/cluster/clients/c",
		} {
			require.Contains(t, f.send(reader, "GET /api/"+path, "").Body.String(), "secret", path)
			require.NotContains(t, f.send("", "GET /api/"+path, "").Body.String(), "secret", path)
		}
		require.Equal(t, http.StatusUnauthorized, f.send("", "GET /api/v2/trace?filter=t", "").Code)
		for _, path := range []string{"retained", "client?client_id=c", "client/messages?client_id=c"} {
			require.Equal(t, http.StatusUnauthorized, f.send("", "GET /api/v2/"+path, "").Code, path)
		}
		require.Equal(t, http.StatusOK, f.send("", "GET /api/v1/mqtt/clients", "").Code)
		proxy := header("X-Forwarded-For", "203.0.113.7")
		require.Equal(t, http.StatusUnauthorized, f.send("", "GET /api/v1/mqtt/clients", "", proxy).Code)
		require.Equal(t, http.StatusOK, f.send("", "GET /api/v1/mqtt/stat/online", "", proxy).Code)
	})
}

func TestAttemptsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checked := 0
		f := newFace(t, admin.Config{Broker: broker(t), User: func(_, password string) bool {
			checked++
			return password == "pw"
		}})
		const line = "GET /api/v2/bans"
		user := func(r *http.Request) { r.SetBasicAuth("ann", "pw") }
		for i := range 5 {
			require.Equal(t, http.StatusUnauthorized, f.send(fmt.Sprint("guess", i), line, "").Code)
			require.Equal(t, http.StatusOK, f.send(reader, line, "").Code, "it does not reset the count")
			require.Equal(t, http.StatusUnauthorized,
				f.send("", line, "", func(r *http.Request) { r.SetBasicAuth("ann", "guess") }).Code)
		}
		for _, w := range []int{
			f.send("guess", line, "").Code, f.send(reader, line, "").Code, f.send("", line, "", user).Code,
			f.send("", "POST /dashboard/login", `{"username":"ann","password":"pw"}`).Code,
		} {
			require.Equal(t, http.StatusTooManyRequests, w)
		}
		require.Equal(t, 5, checked)
		require.Equal(t, "61", f.send("guess", line, "").Header().Get("Retry-After"))
		require.Equal(t, http.StatusOK, f.send(operator, line, "").Code, "it cannot be guessed")
		require.Equal(t, http.StatusOK, f.send(reader, line, "", elsewhere).Code)
		require.Equal(t, 10, strings.Count(f.log.String(), "failed attempt"))
		require.NotContains(t, f.log.String(), "guess")
		time.Sleep(time.Minute)
		require.Equal(t, http.StatusOK, f.send("", line, "", user).Code)
	})
}

func TestLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		current := "first password"
		f := newFace(t, admin.Config{
			Broker: broker(t), UserRole: admin.RoleOperate,
			User:        func(name, password string) bool { return name == "ann" && password == current },
			SetPassword: func(_, password string) error { current = password; return nil },
		})
		logIn := func() func(*http.Request) {
			w := f.send("", "POST /dashboard/login", `{"username":"ann","password":"`+current+`"}`)
			require.JSONEq(t, `{"username":"ann","role":"admin"}`, w.Body.String())
			cookie := w.Header().Get("Set-Cookie")
			require.Contains(t, cookie, "HttpOnly; SameSite=Strict")
			return header("Cookie", strings.Split(cookie, ";")[0])
		}
		ban := func(with func(*http.Request)) int {
			return f.send("", "POST /api/v2/bans", `{"user":"u"}`, with).Code
		}
		first, second := logIn(), logIn()
		require.Equal(t, http.StatusOK, ban(first))
		require.Contains(t, f.log.String(), `action=ban by="user ann"`)
		require.Equal(t, http.StatusOK, f.send("", "POST /dashboard/logout", "", first).Code)
		require.Equal(t, http.StatusUnauthorized, ban(first))

		const change = "POST /dashboard/profile/password"
		require.Equal(t, http.StatusUnauthorized,
			f.send("", change, `{"old_password":"wrong","new_password":"second password"}`, second).Code)
		require.Equal(t, http.StatusOK, f.send("", change,
			`{"old_password":"first password","new_password":"second password"}`, second).Code)
		require.Equal(t, http.StatusUnauthorized, ban(second), "earlier logins end")
		require.NotContains(t, f.log.String(), "second password")
		third := logIn()
		time.Sleep(24 * time.Hour)
		require.Equal(t, http.StatusUnauthorized, ban(third))
	})
}

func TestTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFace(t, admin.Config{Broker: broker(t), Token: "old", TokenFile: "/data/operator.token"})
		require.JSONEq(t, `{"name":"token","role":"read","users":false}`,
			f.send("old", "GET /api/v2/caller", "", elsewhere).Body.String())
		require.Contains(t, f.send("", "GET /api/v2/caller", "").Body.String(), "/data/operator.token")
		good := admin.Token{Name: "new", Role: admin.RoleRead, Secret: "0123456789abcdef"}
		for want, tokens := range map[string][]admin.Token{
			"no name":     {{Role: good.Role, Secret: good.Secret}},
			"the role":    {{Name: "a", Role: "local", Secret: good.Secret}},
			"at least 16": {{Name: "a", Role: good.Role}},
			"the same":    {good, good},
		} {
			require.ErrorContains(t, f.h.SetTokens(tokens), want)
		}
		f.ok("GET /api/v2/bans", "")
		require.NoError(t, f.h.SetTokens([]admin.Token{good}))
		f.expect(http.StatusUnauthorized, "GET /api/v2/bans", "")
		require.Equal(t, http.StatusOK, f.send(good.Secret, "GET /api/v2/bans", "").Code)
	})
}

func TestWrongCredentialsFromThisMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, wrong := range []func(*http.Request){
			bearer("wrong"), header("Authorization", "Token "+operator),
			func(r *http.Request) { r.SetBasicAuth("ann", "guess") },
		} {
			f := newFace(t, admin.Config{Broker: broker(t)})
			for path, want := range map[string]int{
				"/api/v2/status": 401, "/api/v2/history": 401, "/api/v2/caller": 401,
				"/metrics": 200, "/api/v1/mqtt/stat/overall": 200, "/api/v1/mqtt/stat/online": 200,
			} {
				require.Equal(t, want, f.send("", "GET "+path, "", wrong).Code, path)
				require.Equal(t, http.StatusOK, f.send("", "GET "+path, "").Code, path)
			}
		}
	})
}
