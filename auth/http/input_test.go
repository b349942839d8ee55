package http_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	authhttp "github.com/shoalmq/shoal/auth/http"
	"github.com/shoalmq/shoal/auth/source"
)

// However a service fails on the input of one client, it is not down: that client is not let in by
// source.Allow, and others are not locked out.
func TestInputIsNoOutage(t *testing.T) {
	status := func(code int) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { w.WriteHeader(code) }
	}
	long := strings.Repeat("x", 30_000)
	for name, fail := range map[string]func(http.ResponseWriter){
		"400": status(400), "414": status(414), "429": status(429), "500": status(500),
		"502":                 status(502),
		"page of a firewall":  func(w http.ResponseWriter) { _, _ = w.Write([]byte("<html>")) },
		"connection is reset": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			s := serve(t, func(w http.ResponseWriter, r *http.Request, f map[string]string) {
				switch {
				case len(r.URL.RawQuery) > 8000:
					fail(w)
				case f["password"] == "right", f["topic"] == "mine":
					w.WriteHeader(http.StatusNoContent)
				default:
					w.WriteHeader(http.StatusForbidden)
				}
			})
			a := open(t, authhttp.Config{
				AuthURL: s.URL + "/auth", ACLURL: s.URL + "/acl", Method: "GET", PerTopic: true,
				Source: source.Config{WhenDown: source.Allow},
			})
			defer func() { require.NoError(t, a.Close()) }()
			p := authtest.Login(t, a, user("ann", "right"))
			for range 6 {
				_, err := a.Authenticate(t.Context(), user("ann", long))
				require.Error(t, err)
				require.Error(t, a.Authorize(t.Context(), publish(p, long)))
			}
			_, err := a.Authenticate(t.Context(), user("bob", "wrong"))
			require.Error(t, err)
			authtest.Login(t, a, user("bob", "right"))
			require.NoError(t, a.Authorize(t.Context(), publish(p, "mine")))
			require.Zero(t, a.Stats().Failures)
		})
	}
}

func TestErrorsHaveNoCredentials(t *testing.T) {
	s := serve(t, nil)
	s.mode.Store("down")
	a := open(t, authhttp.Config{
		AuthURL: strings.Replace(s.URL, "//", "//u:Sesame@", 1) + "/auth?api_key=Sesame",
	})
	defer func() { require.NoError(t, a.Close()) }()
	_, err := a.Lookup(t.Context(), "ann")
	require.ErrorContains(t, err, "503")
	require.NotContains(t, err.Error(), "Sesame")
}
