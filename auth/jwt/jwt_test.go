package jwt_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	golang "github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/jwt"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

var secret = []byte("0123456789abcdef0123456789abcdef")

type claims = golang.MapClaims

func sign(t testing.TB, alg string, key any, kid string, c claims) string {
	t.Helper()
	token := golang.NewWithClaims(golang.GetSigningMethod(alg), c)
	if kid != "" {
		token.Header["kid"] = kid
	}
	text, err := token.SignedString(key)
	require.NoError(t, err)
	return text
}

func hour(name string) claims {
	return claims{"sub": name, "exp": time.Now().Add(time.Hour).Unix()}
}

func open(t testing.TB, cfg jwt.Config) *source.Authenticator {
	t.Helper()
	a, err := jwt.New(cfg)
	require.NoError(t, err)
	return a
}

func with(user, token string) *shoal.Credentials {
	return &shoal.Credentials{
		ClientID: "c1", UserName: user, Password: []byte(token),
		HasUserName: user != "", HasPassword: true,
	}
}

func publish(p *shoal.Principal, topic string) *shoal.AccessRequest {
	return &shoal.AccessRequest{
		ClientID: "c1", Principal: p, Action: shoal.ActionPublish,
		Topic: topic,
	}
}

// suite has tokens for the users of package authtest. Tokens for other users have the signature of
// another secret.
func suite(t *testing.T, cfg jwt.Config, alg string, key any) authtest.Suite {
	return authtest.Suite{
		NoDisabled: true, RulesWithLogin: true,
		Open: func(t *testing.T, c source.Config) *source.Authenticator {
			cfg := cfg
			cfg.Source = c
			return open(t, cfg)
		},
		Credentials: func(user, password string) *shoal.Credentials {
			c := hour(authtest.User)
			switch {
			case user == authtest.User && password == authtest.Password:
				c["acl"] = []map[string]any{
					{"allow": "both", "topic": "a/%u/#"},
					{"deny": "both", "topic": "a/ann/secret"},
					{"allow": "subscribe", "topic": "news/+"},
					{"allow": "publish", "topic": "up/+"},
				}
			case user == authtest.PlainUser && password == authtest.PlainPassword:
				c["sub"] = user
			case user == authtest.User && password == "", user == "":
				return with(user, password)
			case user != authtest.User: // the token of another
			default:
				return with(user, sign(t, "HS256", []byte("ffffffffffffffffffffffffffffffff"), "",
					c))
			}
			return with(user, sign(t, alg, key, "", c))
		},
	}
}

func TestContract(t *testing.T) {
	authtest.Run(t, suite(t, jwt.Config{Keys: []jwt.Key{{Secret: secret}}}, "HS256", secret))
}

func TestContractWithKeySet(t *testing.T) {
	key := newRSA(t)
	set := newSet(t)
	set.put(t, "", &key.PublicKey)
	authtest.Run(t, suite(t, jwt.Config{JWKS: set.URL}, "PS256", key))
}

func newRSA(t testing.TB) *rsa.PrivateKey {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	return key
}

func newEC(t testing.TB, c elliptic.Curve) *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(c, rand.Reader)
	require.NoError(t, err)
	return key
}

func login(t *testing.T, a *source.Authenticator, token string) error {
	p, err := a.Authenticate(t.Context(), with("", token))
	require.NotEqual(t, p == nil, err == nil)
	if err != nil {
		authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
	}
	return err
}

func TestClaims(t *testing.T) {
	a := open(t, jwt.Config{
		Keys: []jwt.Key{{ID: "k1", Secret: secret}}, Issuer: "me", Audience: "mqtt",
		ClientIDClaim: "cid", RulesClaim: "rules", NameClaim: "name",
		Source: source.Config{Everybody: []acl.Rule{{
			Effect: acl.Allow,
			Filter: "t/%{tenant}/%{number}/%{flag}",
		}, {Effect: acl.Allow, Filter: "l/%{list}"}}},
	})
	defer func() { require.NoError(t, a.Close()) }()
	good := func() claims {
		return claims{
			"name": "ann", "iss": "me", "aud": []string{"x", "mqtt"}, "cid": "c1",
			"exp": time.Now().Add(time.Hour).Unix(), "tenant": "t1",
			"number": 12345678901234567, "flag": true, "list": []string{"a"},
			"rules": map[string]int{"n/#": 3},
		}
	}
	p := authtest.Login(t, a, with("ann", sign(t, "HS256", secret, "k1", good())))
	require.Equal(t, "ann", p.Name)
	require.NoError(t, a.Authorize(t.Context(), publish(p, "t/t1/12345678901234567/true")))
	require.NoError(t, a.Authorize(t.Context(), publish(p, "n/x")))
	require.Error(t, a.Authorize(t.Context(), publish(p, "l/a")), "a list is no attribute")
	require.WithinDuration(t, time.Now().Add(time.Hour), source.UserOf(p).Expires, time.Minute)
	for name, change := range map[string]func(claims){
		"issuer": func(c claims) {
			c["iss"] = "you"
		}, "no issuer": func(c claims) { delete(c, "iss") },
		"audience": func(c claims) {
			c["aud"] = "other"
		}, "client ID": func(c claims) { c["cid"] = "c2" },
		"no client ID": func(c claims) {
			delete(c, "cid")
		}, "no name": func(c claims) { delete(c, "name") },
		"name is a number": func(c claims) {
			c["name"] = 1
		}, "expired": func(c claims) { c["exp"] = time.Now().Add(-time.Second).Unix() },
		"no exp": func(c claims) {
			delete(c, "exp")
		}, "not yet": func(c claims) { c["nbf"] = time.Now().Add(time.Hour).Unix() },
		"rules": func(c claims) {
			c["rules"] = "all"
		}, "odd rules": func(c claims) { c["rules"] = map[string]int{"a#": 1} },
		"exp is a text": func(c claims) { c["exp"] = "never" },
	} {
		c := good()
		change(c)
		_, err := a.Authenticate(t.Context(), with("", sign(t, "HS256", secret, "k1", c)))
		authtest.RequireCode(t, packets.BadUserNameOrPassword, err, name)
	}
	require.Error(t, login(t, a, sign(t, "HS256", secret, "k2", good())), "another key's ID")
	_, err := a.Authenticate(t.Context(), with("bob", sign(t, "HS256", secret, "k1", good())))
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err, "another's token")
}

func TestTokenAsUserName(t *testing.T) {
	a := open(t, jwt.Config{
		Keys: []jwt.Key{{Secret: secret}}, From: jwt.FromUserName,
		NoExpiry: true,
	})
	defer func() { require.NoError(t, a.Close()) }()
	p := authtest.Login(t, a, &shoal.Credentials{
		ClientID: "c1",
		UserName: sign(t, "HS256", secret, "", claims{"sub": "ann"}),
	})
	require.Equal(t, "ann", p.Name)
	require.True(t, source.UserOf(p).Expires.IsZero())
	_, err := a.Authenticate(t.Context(), with("ann", sign(t, "HS256", secret, "",
		claims{"sub": "ann"})))
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
	b := open(t, jwt.Config{Keys: []jwt.Key{{Secret: secret}}, AnyUserName: true})
	defer func() { require.NoError(t, b.Close()) }()
	require.Equal(t, "ann", authtest.Login(t, b,
		with("jwt", sign(t, "HS256", secret, "", hour("ann")))).Name)
}

// TestExpiredLoginMayDoNothing checks that the permissions of a client end when its token expires.
func TestExpiredLoginMayDoNothing(t *testing.T) {
	a := open(t, jwt.Config{
		Keys:   []jwt.Key{{Secret: secret}},
		Source: source.Config{Everybody: []acl.Rule{{Effect: acl.Allow, Filter: "#"}}},
	})
	defer func() { require.NoError(t, a.Close()) }()
	p := authtest.Login(t, a, with("ann", sign(t, "HS256", secret, "",
		claims{"sub": "ann", "exp": time.Now().Unix() + 2})))
	require.NoError(t, a.Authorize(t.Context(), publish(p, "x")))
	require.Eventually(t, func() bool {
		return a.Authorize(t.Context(), publish(p, "x")) != nil
	}, timelimit.Of(20*time.Second), 20*time.Millisecond)
}

func TestConfigIsChecked(t *testing.T) {
	for want, cfg := range map[string]jwt.Config{
		"neither Config.Keys":    {},
		"at least 32":            {Keys: []jwt.Key{{Secret: []byte("short")}}},
		"smaller than 2048 bits": {Keys: []jwt.Key{{Public: &newRSASmall(t).PublicKey}}},
		"set one of":             {Keys: []jwt.Key{{}}},
		"no key that":            {Keys: []jwt.Key{{Public: "x"}}},
		`Config.Algorithms has "RS256"`: {
			Keys:       []jwt.Key{{Secret: secret}},
			Algorithms: []string{"RS256"},
		},
		`Config.Algorithms has "none"`: {
			Keys:       []jwt.Key{{Secret: secret}},
			Algorithms: []string{"none"},
		},
		"Config.From": {Keys: []jwt.Key{{Secret: secret}}, From: "cookie"},
		"Config.JWKS": {JWKS: "file:///etc/passwd"},
		"Config.Source.Login": {
			Keys:   []jwt.Key{{Secret: secret}},
			Source: source.Config{Login: source.Anyone},
		},
		"P-224": {Keys: []jwt.Key{{Public: newEC(t,
			elliptic.P224()).Public()}}},
	} {
		_, err := jwt.New(cfg)
		require.ErrorContains(t, err, want)
	}
	for _, text := range []string{
		"", "x", "-----BEGIN X-----\n-----END X-----\n",
		"-----BEGIN PUBLIC KEY-----\n-----END PUBLIC KEY-----\n",
	} {
		_, err := jwt.ParsePublicKey([]byte(text))
		require.Error(t, err)
	}
	authority := authtest.NewAuthority(t)
	_, err := jwt.ParsePublicKey(pem.EncodeToMemory(&pem.Block{
		Type:  "CERTIFICATE",
		Bytes: authority.Certificate.Raw,
	}))
	require.NoError(t, err)
	key := newRSA(t)
	got, err := jwt.ParsePublicKey(pem.EncodeToMemory(&pem.Block{
		Type:  "RSA PUBLIC KEY",
		Bytes: x509.MarshalPKCS1PublicKey(&key.PublicKey),
	}))
	require.NoError(t, err)
	require.True(t, key.PublicKey.Equal(got))
}

func ExampleNew() {
	a, err := jwt.New(jwt.Config{
		JWKS:   "https://login.example.com/.well-known/jwks.json",
		Issuer: "https://login.example.com/", Audience: "mqtt",
		Source: source.Config{Everybody: []acl.Rule{{
			Effect: acl.Allow,
			Filter: "tenants/%{tenant}/#",
		}}},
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

func BenchmarkLogin(b *testing.B) {
	key := newRSA(b)
	token := sign(b, "RS256", key, "", hour("ann"))
	server := newSet(b)
	server.put(b, "", &key.PublicKey)
	for name, cfg := range map[string]jwt.Config{
		"cold":   {Keys: []jwt.Key{{Public: &key.PublicKey}}},
		"cached": {JWKS: server.URL},
	} {
		b.Run(name, func(b *testing.B) {
			a := open(b, cfg)
			defer func() { require.NoError(b, a.Close()) }()
			for b.Loop() {
				if _, err := a.Authenticate(b.Context(), with("", token)); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
		})
	}
}

// A token that was issued for another service must not open the broker (RFC 7519, 4.1.3).
func TestTokenWithAnAudienceNeedsOne(t *testing.T) {
	var log strings.Builder
	a := open(t, jwt.Config{
		Keys:   []jwt.Key{{Secret: secret}},
		Source: source.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))},
	})
	c := hour("ann")
	require.NoError(t, login(t, a, sign(t, "HS256", secret, "", c)))
	for _, c["aud"] = range []any{"web-shop", []string{"web-shop", "mqtt"}, []string{"", "x"}, 7} {
		require.Error(t, login(t, a, sign(t, "HS256", secret, "", c)), c["aud"])
	}
	require.Contains(t, log.String(), "web-shop")
	require.Contains(t, log.String(), "set Audience")
}

func TestEmptyAudienceIsNone(t *testing.T) {
	a := open(t, jwt.Config{Keys: []jwt.Key{{Secret: secret}}})
	named := open(t, jwt.Config{Keys: []jwt.Key{{Secret: secret}}, Audience: "mqtt"})
	c := hour("ann")
	for _, c["aud"] = range []any{"", []string{}, []string{""}, nil} {
		require.NoError(t, login(t, a, sign(t, "HS256", secret, "", c)), c["aud"])
		require.Error(t, login(t, named, sign(t, "HS256", secret, "", c)), c["aud"])
	}
}

func TestTokenAsReadFromAFile(t *testing.T) {
	a := open(t, jwt.Config{Keys: []jwt.Key{{Secret: secret}}})
	token := sign(t, "HS256", secret, "", hour("ann"))
	for _, end := range []string{"\n", "\r\n"} {
		require.NoError(t, login(t, a, token+end))
		require.Error(t, login(t, a, end))
	}
}
