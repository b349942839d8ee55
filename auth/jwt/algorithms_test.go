package jwt_test

import (
	"crypto"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"testing"

	golang "github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/jwt"
)

func TestAlgorithms(t *testing.T) {
	r := newRSA(t)
	e256 := newEC(t, elliptic.P256())
	e384 := newEC(t, elliptic.P384())
	e521 := newEC(t, elliptic.P521())
	_, ed, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	private := map[string]crypto.Signer{
		"RSA": r, "P-256": e256, "P-384": e384, "P-521": e521,
		"Ed25519": ed,
	}
	for alg, of := range map[string]string{
		"RS256": "RSA", "RS384": "RSA", "RS512": "RSA", "PS256": "RSA", "PS384": "RSA",
		"PS512": "RSA", "ES256": "P-256",
		"ES384": "P-384", "ES512": "P-521", "EdDSA": "Ed25519",
	} {
		a := open(t, jwt.Config{Keys: []jwt.Key{{Public: private[of].Public()}}})
		require.NoError(t, login(t, a, sign(t, alg, private[of], "", hour("ann"))), alg)
		for other, key := range private { // of another type
			if other != of && !(other == "P-256" || other == "P-384" || other == "P-521") {
				for algorithm, o := range map[string]string{"RS256": "RSA", "EdDSA": "Ed25519"} {
					if o == other {
						require.Error(t, login(t, a, sign(t, algorithm, key, "", hour("ann"))))
					}
				}
			}
		}
		require.NoError(t, a.Close())
	}
	for _, alg := range []string{"HS256", "HS384", "HS512"} {
		a := open(t, jwt.Config{Keys: []jwt.Key{{Secret: secret}}})
		require.NoError(t, login(t, a, sign(t, alg, secret, "", hour("ann"))))
		require.NoError(t, a.Close())
	}
}

// TestAlgorithmConfusion checks that a token cannot choose an algorithm that does not fit its key.
func TestAlgorithmConfusion(t *testing.T) {
	r := newRSA(t)
	der, err := x509.MarshalPKIXPublicKey(&r.PublicKey)
	require.NoError(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})
	key, err := jwt.ParsePublicKey(text)
	require.NoError(t, err)
	set := newSet(t)
	set.put(t, "", &r.PublicKey)
	for _, cfg := range []jwt.Config{
		{Keys: []jwt.Key{{Public: key}}},
		{Keys: []jwt.Key{{Public: key}, {Secret: secret}}}, // both are possible, each with its own
		{JWKS: set.URL},
	} {
		a := open(t, cfg)
		require.NoError(t, login(t, a, sign(t, "RS256", r, "", hour("ann"))))
		for _, public := range [][]byte{text, der} {
			require.Error(t, login(t, a, sign(t, "HS256", public, "", hour("ann"))))
		}
		require.Error(t, login(t, a, sign(t, "none", golang.UnsafeAllowNoneSignatureType, "",
			hour("ann"))))
		good := sign(t, "RS256", r, "", hour("ann"))
		require.Error(t, login(t, a, good[:len(good)-4]))
		none := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"NONE"}`))
		require.Error(t, login(t, a,
			none+"."+base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"ann","exp":99999999999}`))+"."))
		for _, text := range []string{
			"", ".", "..", "a.b.c", good + "." + good,
			string(make([]byte, 20_000)),
		} {
			require.Error(t, login(t, a, text))
		}
		require.NoError(t, a.Close())
	}
	// Only configured algorithms are accepted.
	a := open(t, jwt.Config{Keys: []jwt.Key{{Public: key}}, Algorithms: []string{"PS256"}})
	defer func() { require.NoError(t, a.Close()) }()
	require.Error(t, login(t, a, sign(t, "RS256", r, "", hour("ann"))))
	require.NoError(t, login(t, a, sign(t, "PS256", r, "", hour("ann"))))
}
