package jwt

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/shoalmq/shoal/auth/source"
)

// From says where clients send their tokens.
type From string

// The values of Config.From.
const (
	FromPassword From = "password" // the default
	FromUserName From = "user-name"
)

// Key is a key for the verification of signatures.
type Key struct {
	// ID is compared with the key ID (kid) of a token, if the token has one. An empty ID
	// matches all tokens.
	ID string
	// Secret is a key for HMAC with at least 32 bytes. Exactly one of Secret and Public must be
	// set.
	Secret []byte
	// Public is an *rsa.PublicKey of at least 2048 bits, an *ecdsa.PublicKey or an
	// ed25519.PublicKey.
	Public crypto.PublicKey
}

// Config is the configuration for [New]. Keys or JWKS are required.
type Config struct {
	Keys []Key
	// JWKS is the URL of a JWK set.
	JWKS string
	// TLS is the TLS configuration for that URL.
	TLS *tls.Config
	// Refresh is the time after which the JWK set is fetched again. Default one hour.
	Refresh time.Duration
	// KeepKeys is how long the keys are used if the JWK set cannot be fetched. Default 24
	// hours.
	KeepKeys time.Duration
	// Algorithms are the accepted algorithms. Default: all algorithms for which there is a key,
	// and with JWKS all asymmetric ones.
	Algorithms []string
	// From says where clients send the token. Default FromPassword.
	From From
	// Issuer and Audience are the required values of the claims iss and aud. Without an Issuer, iss
	// is not checked. Without an Audience, a token that has aud is refused.
	Issuer, Audience string
	// Leeway is the tolerated difference between clocks. Default 0.
	Leeway time.Duration
	// NoExpiry accepts tokens without exp.
	NoExpiry bool
	// NameClaim is the claim with the name of the principal. Default "sub".
	NameClaim string
	// AnyUserName ignores the user name of clients that send the token as their password. By
	// default a user name must be that of the principal.
	AnyUserName bool
	// ClientIDClaim is a claim that must be equal to the ClientID of the client. Default: none.
	ClientIDClaim string
	// RulesClaim is the claim with rules. Default "acl".
	RulesClaim string
	// Source has the options for users and rules; see package auth/source.
	Source source.Config
}

const (
	defaultRefresh  = time.Hour
	defaultKeepKeys = 24 * time.Hour
	shortestSecret  = 32
	smallestRSA     = 2048
)

// algorithms has the algorithms for each type of key.
var algorithms = map[string][]string{
	"HMAC": {"HS256", "HS384", "HS512"}, "RSA": {
		"RS256", "RS384", "RS512", "PS256", "PS384",
		"PS512",
	},
	"P-256": {"ES256"}, "P-384": {"ES384"}, "P-521": {"ES512"}, "Ed25519": {"EdDSA"},
}

// typeOf returns the type of a key.
func typeOf(key any) (string, error) {
	switch k := key.(type) {
	case []byte:
		if len(k) < shortestSecret {
			return "", fmt.Errorf("the secret has %d bytes; it must have at least %d", len(k),
				shortestSecret)
		}
		return "HMAC", nil
	case *rsa.PublicKey:
		if k.N == nil || k.N.BitLen() < smallestRSA {
			return "", fmt.Errorf("the RSA key is smaller than %d bits", smallestRSA)
		}
		return "RSA", nil
	case *ecdsa.PublicKey:
		if k.Curve == nil {
			return "", errors.New("the ECDSA key has no curve")
		}
		return k.Params().Name, nil
	case ed25519.PublicKey:
		if len(k) != ed25519.PublicKeySize {
			return "", errors.New("the Ed25519 key has a wrong size")
		}
		return "Ed25519", nil
	}
	return "", fmt.Errorf("a %T is no key that tokens are verified with", key)
}

// withDefaults returns c with its default values, and its keys. It returns an error if c is
// invalid.
func (c Config) withDefaults() (Config, []verifier, error) {
	c.From = cmp.Or(c.From, FromPassword)
	c.NameClaim = cmp.Or(c.NameClaim, "sub")
	c.RulesClaim = cmp.Or(c.RulesClaim, "acl")
	if c.Refresh <= 0 {
		c.Refresh = defaultRefresh
	}
	if c.KeepKeys <= 0 {
		c.KeepKeys = defaultKeepKeys
	}
	c.Source.Name = cmp.Or(c.Source.Name, "jwt")
	c.Source.NoPassword = true // this package checks it itself
	keys, err := c.keys()
	if err != nil {
		return c, nil, err
	}
	if c.From != FromPassword && c.From != FromUserName {
		return c, nil, fmt.Errorf("jwt: Config.From is %q; it must be %q or %q", c.From,
			FromPassword, FromUserName)
	}
	if c.Source.Login != "" && c.Source.Login != source.ByUserName {
		return c, nil, errors.New("jwt: Config.Source.Login has no meaning here; leave it empty")
	}
	if c.JWKS != "" {
		u, err := url.Parse(c.JWKS)
		if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" {
			return c, nil, errors.New("jwt: Config.JWKS must be https://host/path")
		}
	}
	if len(keys) == 0 && c.JWKS == "" {
		return c, nil, errors.New("jwt: neither Config.Keys nor Config.JWKS is set")
	}
	return c.withAlgorithms(keys)
}

func (c Config) keys() ([]verifier, error) {
	var keys []verifier
	for i, k := range c.Keys {
		var key any = k.Public
		if (k.Secret == nil) == (k.Public == nil) {
			return nil, fmt.Errorf("jwt: Config.Keys[%d]: set one of Secret and Public", i)
		}
		if k.Secret != nil {
			key = slices.Clone(k.Secret)
		}
		kind, err := typeOf(key)
		if err != nil || algorithms[kind] == nil {
			return nil, fmt.Errorf("jwt: Config.Keys[%d]: %s %w", i, kind, err)
		}
		keys = append(keys, verifier{id: k.ID, kind: kind, key: key})
	}
	return keys, nil
}

// withAlgorithms checks the configured algorithms, or sets the default.
func (c Config) withAlgorithms(keys []verifier) (Config, []verifier, error) {
	var possible []string
	for kind, list := range algorithms {
		has := slices.ContainsFunc(keys, func(v verifier) bool { return v.kind == kind })
		if has || c.JWKS != "" && kind != "HMAC" {
			possible = append(possible, list...)
		}
	}
	slices.Sort(possible)
	if len(c.Algorithms) == 0 {
		c.Algorithms = possible
	}
	for _, a := range c.Algorithms {
		if !slices.Contains(possible, a) {
			return c, nil, fmt.Errorf("jwt: Config.Algorithms has %q, for which there is no key; there are %v", a, possible)
		}
	}
	return c, keys, nil
}

// ParsePublicKey parses a public key or a certificate in PEM format, for Key.Public.
func ParsePublicKey(data []byte) (crypto.PublicKey, error) {
	block, _ := pem.Decode(data)
	if block == nil {
		return nil, errors.New("jwt: the key is not in PEM")
	}
	var key crypto.PublicKey
	var err error
	switch block.Type {
	case "PUBLIC KEY":
		key, err = x509.ParsePKIXPublicKey(block.Bytes)
	case "RSA PUBLIC KEY":
		key, err = x509.ParsePKCS1PublicKey(block.Bytes)
	case "CERTIFICATE":
		var c *x509.Certificate
		c, err = x509.ParseCertificate(block.Bytes)
		if err == nil {
			key = c.PublicKey
		}
	default:
		err = fmt.Errorf("the PEM is a %s; it must be a PUBLIC KEY or a CERTIFICATE", block.Type)
	}
	if err == nil {
		_, err = typeOf(key)
	}
	if err != nil {
		return nil, fmt.Errorf("jwt: %w", err)
	}
	return key, nil
}
