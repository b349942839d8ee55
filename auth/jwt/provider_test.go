package jwt_test

import (
	"crypto/elliptic"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/jwt"
	"github.com/shoalmq/shoal/auth/source"
)

// While the server of the JWK set hangs, known keys are used. Tokens with unknown key IDs are
// refused, and do not make the source count as down.
func TestKeySetServerHangs(t *testing.T) {
	t.Parallel()
	key := newEC(t, elliptic.P256())
	other := newEC(t, elliptic.P256())
	s := newSet(t)
	s.put(t, "one", &key.PublicKey)
	var requests atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) > 1 {
			<-r.Context().Done()
			return
		}
		fmt.Fprint(w, s.body.Load())
	}))
	defer server.Close()
	a := open(t, jwt.Config{
		JWKS: server.URL, Refresh: time.Nanosecond,
		Source: source.Config{WhenDown: source.Allow, Timeout: 3 * time.Second},
	})
	defer func() { require.NoError(t, a.Close()) }()
	for i := range 10 {
		name := fmt.Sprint("user", i)
		require.NoError(t, login(t, a, sign(t, "ES256", key, "one", hour(name))))
		_, err := a.Authenticate(t.Context(), with("", sign(t, "ES256", other, "two", hour(name))))
		require.Error(t, err)
	}
	require.EqualValues(t, 2, requests.Load())
	require.Zero(t, a.Stats().Failures)
}

// Only the key itself matters, and one odd entry does not spoil the others.
func TestKeySetsAsProvidersPublishThem(t *testing.T) {
	key := newEC(t, elliptic.P256())
	s := newSet(t)
	s.put(t, "one", &key.PublicKey)
	clean := s.body.Load().(string)
	hexDigest := base64.RawURLEncoding.EncodeToString([]byte(strings.Repeat("ab", 20)))
	for _, more := range []string{
		`{"x5t":"` + hexDigest + `",`, `{"x5t#S256":"` + hexDigest + `",`, `{"x5c":["AAAA"],`,
		`{"x5u":"certificate.pem",`, `{"kid":7},{`,
		`{"use":"sig","key_ops":["verify","encrypt"],`, `{"key_ops":["verify","verify"],`,
	} {
		n, err := jwt.ParseKeySet([]byte(strings.Replace(clean, "[{", "["+more, 1)))
		require.NoError(t, err, more)
		require.Equal(t, 1, n, more)
	}
}
