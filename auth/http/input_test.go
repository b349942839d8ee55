package http_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	authhttp "github.com/shoalmq/shoal/auth/http"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/packets"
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

// A router gives these answers while the service behind it is being deployed.
func TestAnswerOfARouterDeniesNothing(t *testing.T) {
	for name, cfg := range map[string]authhttp.Config{
		"rules": {}, "per topic": {PerTopic: true}, "comqtt": {Comqtt: true},
	} {
		for status, want := range map[int]packets.ReasonCode{
			200: packets.ServerUnavailable, 302: packets.ServerUnavailable,
			404: packets.ServerUnavailable, 429: packets.ServerUnavailable,
			401: packets.NotAuthorized, 403: packets.NotAuthorized,
		} {
			s := serve(t, func(w http.ResponseWriter, r *http.Request, _ map[string]string) {
				switch {
				case r.URL.Path == "/acl":
					w.WriteHeader(status)
					_, _ = w.Write([]byte("<html>We will be back soon"))
				case cfg.Comqtt:
					_, _ = w.Write([]byte("1"))
				default:
					w.WriteHeader(http.StatusNoContent)
				}
			})
			cfg.AuthURL, cfg.ACLURL = s.URL+"/auth", s.URL+"/acl"
			if status == 404 { // a service may give it for a user without rules
				cfg.Source.WhenDown = source.Allow
			} else {
				cfg.Source.WhenDown = source.Refuse
			}
			a := open(t, cfg)
			err := a.Authorize(t.Context(), publish(authtest.Login(t, a, user("ann", "x")), "t"))
			authtest.RequireCode(t, want, err, name, status)
			require.NoError(t, a.Close())
		}
	}
}
