package scram

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/netip"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// Method is the name of the Authentication Method.
const Method = "SCRAM-SHA-256"

// Users returns the keys of users. It is called concurrently, on the goroutines of connections.
type Users interface {
	// Keys returns the keys of a user. userName has been prepared with SASLprep. ok is false if
	// there is no such user. An error that is not a *shoal.Error becomes Server unavailable
	// (0x88).
	Keys(ctx context.Context, userName string) (keys Keys, ok bool, err error)
}

// Map implements [Users] with a map from user names to keys. It must not be changed while it is
// in use.
type Map map[string]Keys

// Keys implements Users.
func (m Map) Keys(_ context.Context, userName string) (Keys, bool, error) {
	k, ok := m[userName]
	return k, ok, nil
}

// Config is the configuration of an [Authenticator].
type Config struct {
	// Users returns the keys of users. Required.
	Users Users
	// Plain accepts clients without an Authentication Method, with User Name and Password. The
	// password is then transmitted in plain text, so use TLS. The server must hash the password
	// for each login, which is work that SCRAM leaves to the client.
	Plain bool
	// Secret is used to generate the salts of unknown users. It has at least 16 bytes, and must
	// be the same on all nodes of a cluster. Default: a random value.
	Secret []byte
	// Iterations is the number of iterations that unknown users seem to have. Default
	// DefaultIterations.
	Iterations int
}

// Authenticator implements [shoal.Authenticator] and [shoal.EnhancedAuthenticator]. Create one
// with [New].
type Authenticator struct {
	cfg   Config
	nonce func() string
}

var _ interface {
	shoal.Authenticator
	shoal.EnhancedAuthenticator
	shoal.Reviewer
} = (*Authenticator)(nil)

// New creates an [Authenticator].
func New(cfg Config) (*Authenticator, error) {
	if cfg.Users == nil {
		return nil, errors.New("scram: Config.Users is nil; give the users, a Map for example")
	}
	if cfg.Secret == nil {
		cfg.Secret = []byte(rand.Text())
	}
	if len(cfg.Secret) < 16 {
		return nil, fmt.Errorf("scram: Config.Secret has %d bytes; it must have at least 16, or be nil", len(cfg.Secret))
	}
	cfg.Secret = append([]byte(nil), cfg.Secret...)
	cfg.Iterations = cmp.Or(cfg.Iterations, DefaultIterations)
	k := Keys{Salt: cfg.Secret[:16], Iterations: cfg.Iterations}
	if err := k.check(); err != nil {
		return nil, fmt.Errorf("%w: Config.Iterations", err)
	}
	return &Authenticator{cfg: cfg, nonce: rand.Text}, nil
}

// AuthenticationMethods implements shoal.EnhancedAuthenticator. It returns only [Method].
func (a *Authenticator) AuthenticationMethods() []string { return []string{Method} }

// BeginAuthentication implements shoal.EnhancedAuthenticator.
func (a *Authenticator) BeginAuthentication(_ context.Context, c *shoal.Credentials,
	method string,
) (shoal.AuthenticationExchange, error) {
	if method != Method {
		return nil, &shoal.Error{
			ReasonCode: packets.BadAuthenticationMethod,
			Reason:     "the authentication method is " + Method,
		}
	}
	return &exchange{a: a, already: c.Principal, from: ipnet.Of(c.RemoteAddr)}, nil
}

// errUnknown is the same error for an unknown user and for a wrong password.
var errUnknown = &shoal.Error{
	ReasonCode: packets.BadUserNameOrPassword,
	Reason:     "unknown user or wrong password",
}

// Authenticate implements shoal.Authenticator. It is for clients without an Authentication
// Method; see Config.Plain.
func (a *Authenticator) Authenticate(ctx context.Context,
	c *shoal.Credentials,
) (*shoal.Principal, error) {
	if !a.cfg.Plain {
		return nil, &shoal.Error{
			ReasonCode: packets.BadAuthenticationMethod,
			Reason:     "this server wants the authentication method " + Method,
		}
	}
	name, err := prepare(c.UserName)
	if err != nil {
		return nil, errUnknown
	}
	keys, known, err := a.keys(ctx, name)
	if err != nil {
		return nil, err
	}
	given, err := DeriveKeys(string(c.Password), keys.Salt, keys.Iterations)
	if err != nil || subtle.ConstantTimeCompare(given.StoredKey[:], keys.StoredKey[:]) != 1 ||
		!known {
		return nil, errUnknown
	}
	return principalOf(name, &keys, ipnet.Of(c.RemoteAddr))
}

// principalOf returns the Principal of a client that knows the password, unless the client is
// outside the networks of its user.
func principalOf(name string, k *Keys, from netip.Addr) (*shoal.Principal, error) {
	if !userlimits.Allows(k.networks, from) {
		refusal := *errUnknown
		refusal.Err = &ipnet.OutsideError{User: name}
		return nil, &refusal
	}
	return &shoal.Principal{
		Name: name, Tenant: k.tenant, Limits: k.limits, Data: login{k.StoredKey, k.tenant, from},
	}, nil
}

// login is the Data of a Principal. It has the key with which the client has logged in.
type login struct {
	storedKey [sha256.Size]byte
	tenant    string
	from      netip.Addr
}

// Review implements shoal.Reviewer. It refuses a client whose user was removed or has another
// password, another tenant or other limits, and one that is no longer in the user's networks.
func (a *Authenticator) Review(ctx context.Context, p *shoal.Principal) error {
	l, ok := p.Data.(login)
	if !ok {
		return nil
	}
	keys, known, err := a.keys(ctx, p.Name)
	switch {
	case err != nil:
		return err
	case !known || keys.StoredKey != l.storedKey:
		refusal := &shoal.Error{
			ReasonCode: packets.NotAuthorized,
			Reason:     "the user was deleted, or has another password",
		}
		if known {
			refusal.Err = access.ErrLogInAgain
		}
		return refusal
	case keys.tenant != l.tenant:
		return &shoal.Error{
			ReasonCode: packets.NotAuthorized, Reason: "the tenant of the user was changed",
		}
	}
	if err := userlimits.ReviewNetworks(keys.networks, l.from); err != nil {
		return err
	}
	return userlimits.ReviewLimits(p.Limits, keys.limits)
}

// UserExists implements shoal.UserChecker. It asks Config.Users if that is a shoal.UserChecker too,
// and otherwise looks for the keys of the user.
func (a *Authenticator) UserExists(ctx context.Context, name string) (bool, error) {
	if c, ok := a.cfg.Users.(shoal.UserChecker); ok {
		return c.UserExists(ctx, name)
	}
	_, known, err := a.cfg.Users.Keys(ctx, name)
	return known, err
}

// keys returns the keys of a user. For an unknown user it returns keys that cannot be distinguished
// from real ones.
func (a *Authenticator) keys(ctx context.Context, name string) (k Keys, known bool, err error) {
	k, known, err = a.cfg.Users.Keys(ctx, name)
	if err == nil && known {
		err = k.check()
	}
	if err != nil {
		if _, ok := errors.AsType[*shoal.Error](err); ok {
			return Keys{}, false, err
		}
		return Keys{}, false, &shoal.Error{
			ReasonCode: packets.ServerUnavailable,
			Reason:     "the users cannot be looked up now", Err: err,
		}
	}
	if !known {
		k = Keys{Salt: mac(a.cfg.Secret, "salt "+name)[:saltSize], Iterations: a.cfg.Iterations}
		k.StoredKey = sha256.Sum256(mac(a.cfg.Secret, "key "+name))
	}
	return k, known, nil
}
