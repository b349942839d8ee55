package jwt

import (
	"bytes"
	"context"
	"crypto"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/time/rate"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// verifier is a key with its type.
type verifier struct {
	id   string
	alg  string // the only permitted algorithm; empty: all for its type
	kind string
	key  any
}

// New creates an Authenticator. It does no I/O.
func New(cfg Config) (*source.Authenticator, error) {
	cfg, keys, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	t := &tokens{cfg: cfg, keys: keys, audienceWarning: rate.Sometimes{Interval: time.Minute}}
	if cfg.JWKS != "" {
		t.set = newKeySet(&cfg)
	} else {
		cfg.Source.Local = true
		cfg.Source.Recheck = -1 // the keys never change
	}
	options := []jwt.ParserOption{
		jwt.WithValidMethods(cfg.Algorithms), jwt.WithLeeway(cfg.Leeway), jwt.WithJSONNumber(),
		jwt.WithStrictDecoding(),
	}
	if !cfg.NoExpiry {
		options = append(options, jwt.WithExpirationRequired())
	}
	if cfg.Issuer != "" {
		options = append(options, jwt.WithIssuer(cfg.Issuer))
	}
	if cfg.Audience != "" {
		options = append(options, jwt.WithAudience(cfg.Audience))
	}
	t.parser = jwt.NewParser(options...)
	a, err := source.New(t, cfg.Source)
	if err == nil && t.set != nil {
		t.set.removed = a.InvalidateAll
		access.LinksOf(a)[0].Failure = t.set.failure // no query fails while keys are kept
	}
	return a, err
}

// is reports whether two keys are equal.
func (v verifier) is(other verifier) bool {
	if secret, ok := v.key.([]byte); ok {
		others, _ := other.key.([]byte)
		return bytes.Equal(secret, others)
	}
	k, ok := v.key.(interface{ Equal(crypto.PublicKey) bool })
	return ok && k.Equal(other.key)
}

// tokens implements source.Source.
type tokens struct {
	cfg    Config
	keys   []verifier
	set    *keySet // nil if there is no JWK set
	parser *jwt.Parser

	audienceWarning rate.Sometimes
}

var (
	_ source.Keyed    = (*tokens)(nil)
	_ source.Reviewer = (*tokens)(nil)
	_ io.Closer       = (*tokens)(nil)
)

// longestToken is the maximum length of a token in bytes.
const longestToken = 16 << 10

// Close implements io.Closer.
func (t *tokens) Close() error {
	if t.set != nil {
		t.set.close()
	}
	return nil
}

// Key implements source.Keyed.
func (t *tokens) Key(q *source.Query) string {
	if t.cfg.ClientIDClaim == "" {
		return ""
	}
	return q.Credentials.ClientID
}

// Rules implements source.Source. All rules are part of the login.
func (*tokens) Rules(context.Context, *source.Subject) (*acl.List, error) { return nil, nil }

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: %w", source.ErrRefused, fmt.Errorf(format, args...))
}

// User implements source.Source.
func (t *tokens) User(ctx context.Context, q *source.Query) (*source.User, error) {
	text := string(q.Credentials.Password)
	if t.cfg.From == FromUserName {
		text = q.Credentials.UserName
	}
	text = strings.TrimRight(text, "\r\n") // a token is often read from a file
	if text == "" || len(text) > longestToken {
		return nil, refused("jwt: the token is empty or longer than %d bytes", longestToken)
	}
	var unavailable error
	var keys jwt.VerificationKeySet
	claims := make(jwt.MapClaims)
	token, err := t.parser.ParseWithClaims(text, claims, func(token *jwt.Token) (_ any, err error) {
		keys, err = t.keysFor(ctx, token)
		if err != nil {
			unavailable = err
			return nil, err
		}
		return keys, nil
	})
	switch {
	case unavailable != nil:
		return nil, unavailable
	case err != nil:
		return nil, refused("jwt: %w", err)
	}
	if t.cfg.Audience == "" && namesAudience(claims["aud"]) {
		return nil, t.refuseAudience(claims["aud"])
	}
	u, err := t.user(q, claims)
	if err == nil && t.set != nil {
		u.Data = signedBy(text, token, keys.Keys)
	}
	return u, err
}

// namesAudience reports whether the value of the claim aud is not empty.
func namesAudience(claim any) bool {
	if list, ok := claim.([]any); ok {
		return slices.ContainsFunc(list, namesAudience)
	}
	return claim != nil && claim != ""
}

// refuseAudience refuses a valid token that names its audience, while the broker has no name. The
// token may be meant for another service (RFC 7519, 4.1.3).
func (t *tokens) refuseAudience(audience any) error {
	if log := t.cfg.Source.Logger; log != nil {
		t.audienceWarning.Do(func() {
			log.Warn("a token was refused, because it has an audience and the broker has none",
				"aud", fmt.Sprintf("%.200v", audience),
				"remedy", setting.Sprintf(log, "if the token is meant for the broker, set {Audience}"))
		})
	}
	return refused("jwt: the token has an audience, and Config.Audience is empty")
}

// signedBy returns the key that has signed the token.
func signedBy(text string, token *jwt.Token, keys []jwt.VerificationKey) verifier {
	signed := text[:max(0, strings.LastIndexByte(text, '.'))]
	for _, k := range keys {
		if len(keys) == 1 || token.Method.Verify(signed, token.Signature, k) == nil {
			return verifier{key: k}
		}
	}
	return verifier{}
}

// Review implements source.Reviewer. The key that has signed the token must still be configured, or
// be in the JWK set.
func (t *tokens) Review(ctx context.Context, u *source.User) (*source.User, error) {
	key, fetched := u.Data.(verifier)
	if !fetched || slices.ContainsFunc(t.keys, key.is) {
		return u, nil
	}
	there := func(all []verifier) bool { return slices.ContainsFunc(all, key.is) }
	all, err := t.set.get(ctx, min(between, t.set.refresh), there)
	if err != nil {
		return nil, err
	}
	if !there(all) {
		return nil, refused("jwt: the key of the token is not in the JWK set any more")
	}
	return u, nil
}

// keysFor returns the keys that may have signed a token: those for its algorithm and its key ID.
func (t *tokens) keysFor(ctx context.Context, token *jwt.Token) (jwt.VerificationKeySet, error) {
	alg := token.Method.Alg()
	id, _ := token.Header["kid"].(string)
	fits := func(v verifier) bool {
		return slices.Contains(algorithms[v.kind], alg) && (v.alg == "" || v.alg == alg) &&
			(id == "" || v.id == "" || v.id == id)
	}
	set := jwt.VerificationKeySet{}
	add := func(all []verifier) {
		for _, v := range all {
			if fits(v) {
				set.Keys = append(set.Keys, v.key)
			}
		}
	}
	add(t.keys)
	if t.set == nil || len(set.Keys) > 0 {
		return set, nil
	}
	all, err := t.set.get(ctx, t.set.refresh, func(all []verifier) bool {
		return slices.ContainsFunc(all, fits)
	})
	if err != nil {
		return set, err
	}
	add(all)
	if err := t.set.failure(); err != nil && len(set.Keys) == 0 {
		return set, fmt.Errorf("%w: the key is unknown: %w", source.ErrRejected, err)
	}
	return set, nil
}

// user returns the user for the claims of a token.
func (t *tokens) user(q *source.Query, claims jwt.MapClaims) (*source.User, error) {
	c := q.Credentials
	name, _ := claims[t.cfg.NameClaim].(string)
	if name == "" {
		return nil, refused("jwt: the claim %s is not a name", t.cfg.NameClaim)
	}
	if t.cfg.From == FromPassword && c.UserName != "" && c.UserName != name && !t.cfg.AnyUserName {
		return nil, refused("jwt: the token is another user's")
	}
	if claim := t.cfg.ClientIDClaim; claim != "" {
		if id, _ := claims[claim].(string); id == "" || id != c.ClientID {
			return nil, refused("jwt: the claim %s is not the client ID", claim)
		}
	}
	u := &source.User{
		Name: name, Verified: true, HasRules: true,
		Attributes: make(map[string]string),
	}
	for key, value := range claims {
		switch v := value.(type) {
		case string:
			u.Attributes[key] = v
		case json.Number:
			u.Attributes[key] = v.String()
		case bool:
			u.Attributes[key] = strconv.FormatBool(v)
		}
	}
	if claim := t.cfg.Source.TenantAttribute; claim != "" {
		if _, isText := claims[claim].(string); !isText {
			delete(u.Attributes, claim) // so that 1 and "1" are not the same tenant
		}
	}
	expires, err := claims.GetExpirationTime()
	if err != nil {
		return nil, refused("jwt: %w", err)
	}
	if expires != nil {
		u.Expires = expires.Add(t.cfg.Leeway)
	}
	if claim, ok := claims[t.cfg.RulesClaim]; ok {
		u.Rules, err = t.rules(claim)
		if err != nil {
			return nil, refused("jwt: the claim %s: %w", t.cfg.RulesClaim, err)
		}
	}
	return u, nil
}

func (t *tokens) rules(claim any) (*acl.List, error) {
	text, err := json.Marshal(claim)
	if err != nil {
		return nil, err
	}
	rules, err := acl.ParseJSON(t.cfg.Source.Order, text)
	if err != nil {
		return nil, err
	}
	return acl.Compile(t.cfg.Source.Order, rules)
}

var errNoKeys = errors.New("it has no keys that tokens are verified with")
