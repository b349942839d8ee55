package admin_test

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
)

// everybody gives a broker users.
type everybody struct{}

func (everybody) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

// A proxy that adds no header makes each request look like one from this machine.
func TestOnlyFiguresAreShownWithoutCredentials(t *testing.T) {
	t.Run("users", func(t *testing.T) { showsOnlyFigures(t, shoal.WithAuthenticator(everybody{})) })
	t.Run("no users", func(t *testing.T) { showsOnlyFigures(t, shoal.WithAnonymous()) })
}

func showsOnlyFigures(t *testing.T, access shoal.Option) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(access, shoal.WithRefuseWhenFull("group:hidden"))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		f := newFace(t, admin.Config{Broker: b, Nodes: func() []admin.Node { return []admin.Node{{}} }})
		conn, err := b.Dial(t.Context())
		require.NoError(t, err)
		connect(t, conn, "hidden").Subscribe(1, "hidden/#")
		f.ok("GET /api/v2/status", "", "hidden")

		lines := []string{"GET /metrics", "GET /livez", "GET /readyz"}
		for _, r := range f.h.Routes() {
			if strings.HasPrefix(r.Pattern, "GET") {
				lines = append(lines, wildcard.ReplaceAllString(r.Pattern, "hidden"))
			}
		}
		var answered []string
		for _, line := range lines {
			w := f.send("", line, "")
			require.NotContains(t, w.Body.String(), "hidden", line)
			if w.Code != http.StatusUnauthorized {
				answered = append(answered, strings.TrimPrefix(line, "GET "))
			}
		}
		require.ElementsMatch(t, []string{
			"/metrics", "/livez", "/readyz", "/api/v2/caller", "/api/v2/status", "/api/v2/history",
			"/api/v1/mqtt/stat/overall", "/api/v1/mqtt/stat/online", "/api/v1/cluster/nodes",
			"/api/v1/cluster/stat/overall", "/api/v1/cluster/stat/online",
		}, answered)
		require.Contains(t, f.send("", "GET /api/v2/caller", "").Body.String(), `"role":"none"`)
		require.Contains(t, f.send("", "GET /api/v2/clients", "").Body.String(), "token")
	})
}

// start sends a request whose response takes long.
func (f *face) start(path string, with func(*http.Request), w http.ResponseWriter) (ended func() bool) {
	r := httptest.NewRequestWithContext(f.t.Context(), http.MethodGet, "http://localhost"+path, nil)
	with(r)
	var done atomic.Bool
	go func() {
		defer done.Store(true)
		defer func() {
			if p := recover(); p != nil && p != http.ErrAbortHandler {
				panic(p)
			}
		}()
		f.h.ServeHTTP(w, r)
	}()
	synctest.Wait()
	f.t.Cleanup(func() { time.Sleep(time.Second) }) // until a trace has stopped
	return func() bool {
		synctest.Wait()
		return done.Load()
	}
}

func TestLongRequestsEndWithTheirCredentials(t *testing.T) {
	type loss func(f *face, password *atomic.Value) (with func(*http.Request), lose func())
	logIn := func(f *face) func(*http.Request) {
		w := f.send("", "POST /dashboard/login", `{"username":"ann","password":"right"}`)
		return header("Cookie", strings.Split(w.Header().Get("Set-Cookie"), ";")[0])
	}
	deleteUser := func(password *atomic.Value) func() {
		return func() {
			password.Store("none")
			time.Sleep(80 * time.Second)
		}
	}
	for name, how := range map[string]loss{
		"the token is revoked": func(f *face, _ *atomic.Value) (func(*http.Request), func()) {
			return bearer(reader), func() {
				kept := admin.Token{Name: "olga", Role: admin.RoleOperate, Secret: operator}
				require.NoError(f.t, f.h.SetTokens([]admin.Token{kept}))
			}
		},
		"the user logs out": func(f *face, _ *atomic.Value) (func(*http.Request), func()) {
			cookie := logIn(f)
			return cookie, func() { f.send("", "POST /dashboard/logout", "", cookie) }
		},
		"the user of a cookie is deleted": func(f *face, p *atomic.Value) (func(*http.Request), func()) {
			return logIn(f), deleteUser(p)
		},
		"the user of Basic is deleted": func(_ *face, p *atomic.Value) (func(*http.Request), func()) {
			return func(r *http.Request) { r.SetBasicAuth("ann", "right") }, deleteUser(p)
		},
	} {
		for _, path := range []string{"/api/v2/watch?filter=t", "/api/v2/trace?filter=t&payload_bytes=9&seconds=900"} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var password atomic.Value
					password.Store("right")
					b := broker(t)
					f := newFace(t, admin.Config{Broker: b, User: func(_, given string) bool {
						return given == password.Load()
					}})
					publish := func(payload string) {
						require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", Payload: []byte(payload)}))
						time.Sleep(time.Second)
					}
					with, lose := how(f, &password)
					lost, kept := httptest.NewRecorder(), httptest.NewRecorder()
					hasEnded := f.start(path, with, lost)
					otherHasEnded := f.start(path, bearer(operator), kept)
					time.Sleep(3 * time.Minute)
					publish("before")
					lose()
					time.Sleep(time.Second)
					require.True(t, hasEnded())
					publish("after")
					require.False(t, otherHasEnded())
					require.Contains(t, lost.Body.String(), "before")
					require.NotContains(t, lost.Body.String(), "after")
					require.Contains(t, kept.Body.String(), "after")
					require.Equal(t, http.StatusUnauthorized, f.send("", "GET /api/v2/bans", "", with).Code)
				})
			})
		}
	}
}

// slowLink takes a second for each part of a response.
type slowLink struct{ *httptest.ResponseRecorder }

func (s slowLink) Write(p []byte) (int, error) {
	time.Sleep(time.Second)
	return s.ResponseRecorder.Write(p)
}

func TestDownloadEndsWithItsToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := broker(t)
		f := newFace(t, admin.Config{Broker: b})
		for topic := range strings.SplitSeq("abcdefgh", "") {
			m := shoal.Message{TopicName: topic, Retain: true, Payload: bytes.Repeat([]byte(topic), 500_000)}
			require.NoError(t, b.Publish(t.Context(), m))
		}
		w := slowLink{httptest.NewRecorder()}
		hasEnded := f.start("/api/v2/backup", bearer(operator), w)
		require.NoError(t, f.h.SetTokens(nil))
		time.Sleep(time.Hour)
		require.True(t, hasEnded())
		_, err := shoal.CheckBackup(t.Context(), w.Body, shoal.BackupOptions{})
		require.Error(t, err, "the whole backup was sent")
	})
}
