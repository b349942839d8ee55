package jwt_test

import (
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/MicahParks/jwkset"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/jwt"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// set is a server with a JWK set.
type set struct {
	*httptest.Server
	body    atomic.Value
	fetched atomic.Int64
}

func newSet(t testing.TB) *set {
	s := new(set)
	s.body.Store("")
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		s.fetched.Add(1)
		if text := s.body.Load().(string); text != "" {
			fmt.Fprint(w, text)
			return
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *set) put(t testing.TB, kid string, keys ...any) {
	t.Helper()
	var m jwkset.JWKSMarshal
	for _, k := range keys {
		jwk, err := jwkset.NewJWKFromKey(k,
			jwkset.JWKOptions{Metadata: jwkset.JWKMetadataOptions{KID: kid}})
		require.NoError(t, err)
		m.Keys = append(m.Keys, jwk.MarshalPrivate())
	}
	text, err := json.Marshal(m)
	require.NoError(t, err)
	s.body.Store(string(text))
}

// TestKeySetIsRefreshed checks that new keys are fetched, that unknown key IDs cannot cause too
// many requests, and that the old keys are used if the server is unavailable.
func TestKeySetIsRefreshed(t *testing.T) {
	longtest.Only(t, "it waits twice until the key set may be fetched again")
	t.Parallel() // it waits
	one := newRSA(t)
	two := newEC(t, elliptic.P256())
	s := newSet(t)
	a := open(t, jwt.Config{JWKS: s.URL, Source: source.Config{TTL: -1, NegativeTTL: -1}})
	defer func() { require.NoError(t, a.Close()) }()
	_, err := a.Authenticate(t.Context(), with("", sign(t, "RS256", one, "one", hour("ann"))))
	authtest.RequireCode(t, packets.ServerUnavailable, err, "no keys: it is down")
	s.put(t, "one", &one.PublicKey, secret, &newRSASmall(t).PublicKey)
	require.Eventually(t, func() bool {
		_, err := a.Authenticate(t.Context(), with("", sign(t, "RS256", one, "one", hour("ann"))))
		return err == nil
	}, timelimit.Of(30*time.Second), 100*time.Millisecond)
	n := s.fetched.Load()
	for range 20 {
		require.Error(t, login(t, a, sign(t, "ES256", two, "two", hour("ann"))))
	}
	require.LessOrEqual(t, s.fetched.Load(), n+1)
	require.Error(t, login(t, a, sign(t, "HS256", secret, "one", hour("ann"))),
		"a symmetric key in a public set")
	s.put(t, "two", &two.PublicKey)
	require.Eventually(t, func() bool {
		_, err := a.Authenticate(t.Context(), with("", sign(t, "ES256", two, "two", hour("ann"))))
		return err == nil
	}, timelimit.Of(60*time.Second), 200*time.Millisecond)
	require.Error(t, login(t, a, sign(t, "RS256", one, "one", hour("ann"))), "a key that has gone")

	short := open(t, jwt.Config{JWKS: s.URL, Refresh: time.Nanosecond, KeepKeys: time.Hour})
	defer func() { require.NoError(t, short.Close()) }()
	require.NoError(t, login(t, short, sign(t, "ES256", two, "two", hour("ann"))))
	s.body.Store("")
	require.NoError(t, login(t, short, sign(t, "ES256", two, "two", hour("bob"))), "keys are kept")
}

// TestKeyThatIsGone checks that clients are disconnected if the key of their token was removed from
// the set.
func TestKeyThatIsGone(t *testing.T) {
	t.Parallel() // it waits
	one := newRSA(t)
	two := newRSA(t)
	s := newSet(t)
	s.put(t, "", &one.PublicKey, &two.PublicKey)
	a := open(t, jwt.Config{
		JWKS: s.URL, Refresh: time.Millisecond, Keys: []jwt.Key{{Secret: secret}},
		Source: source.Config{TTL: -1},
	})
	defer func() { require.NoError(t, a.Close()) }()
	heard := make(chan struct{}, 10)
	a.OnInvalidate(func() { heard <- struct{}{} })
	ann := authtest.Login(t, a, with("", sign(t, "RS256", one, "", hour("ann"))))
	bob := authtest.Login(t, a, with("", sign(t, "RS256", two, "", hour("bob"))))
	cat := authtest.Login(t, a, with("", sign(t, "HS256", secret, "", hour("cat"))))
	a.InvalidateAll()
	<-heard
	require.NoError(t, a.Review(t.Context(), ann))
	s.put(t, "", &two.PublicKey)
	require.Eventually(t, func() bool {
		_, _ = a.Authenticate(t.Context(), with("", sign(t, "RS256", two, "", hour("bob"))))
		return len(heard) > 0
	}, timelimit.Of(60*time.Second), 100*time.Millisecond)
	authtest.RequireCode(t, packets.NotAuthorized, a.Review(t.Context(), ann))
	require.NoError(t, a.Review(t.Context(), bob))
	require.NoError(t, a.Review(t.Context(), cat))
}

func newRSASmall(t testing.TB) *rsa.PrivateKey {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	require.NoError(t, err)
	return key
}

func FuzzKeySet(f *testing.F) {
	f.Add([]byte(`{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"},{"kty":"EC","crv":"P-256","x":"AA","y":"AA"},{"kty":"OKP","crv":"Ed25519","x":"AA"}]}`))
	limits := parsertest.Limits{Fixed: 64 << 10, PerByte: 300, Variants: 100}
	f.Fuzz(func(t *testing.T, data []byte) {
		limits.Check(t, data, func(data []byte) {
			if n, err := jwt.ParseKeySet(data); (n == 0) != (err != nil) {
				t.Fatal(n, err)
			}
		})
	})
}

// The provider may have added the key, so the device must not be told that its token is wrong.
func TestUnknownKeyWhileTheSetIsDown(t *testing.T) {
	one, two := newEC(t, elliptic.P256()), newEC(t, elliptic.P256())
	s := newSet(t)
	s.put(t, "one", &one.PublicKey)
	a := open(t, jwt.Config{JWKS: s.URL, Refresh: time.Nanosecond, KeepKeys: time.Hour})
	defer func() { require.NoError(t, a.Close()) }()
	require.NoError(t, login(t, a, sign(t, "ES256", one, "one", hour("ann"))))
	s.body.Store("")
	_, err := a.Authenticate(t.Context(), with("", sign(t, "ES256", two, "two", hour("bob"))))
	authtest.RequireCode(t, packets.ServerUnavailable, err)
}
