package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/packets"
)

// answer is the result of Source.User. refusal is ErrUnknownUser, ErrRefused, ErrMalformed or nil.
type answer struct {
	user    *User
	refusal error
	at      time.Time // when the source has answered
}

// badPassword returns the same reason for an unknown user and for a wrong password.
func badPassword(err error) error {
	return &shoal.Error{
		ReasonCode: packets.BadUserNameOrPassword, Reason: "unknown user or wrong password",
		Err: err,
	}
}

func notAuthorized(reason string) error {
	return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: reason}
}

func unavailable(err error) error {
	return &shoal.Error{
		ReasonCode: packets.ServerUnavailable, Reason: "users cannot be looked up now; try again",
		Err: err,
	}
}

// Authenticate implements shoal.Authenticator.
func (a *Authenticator) Authenticate(ctx context.Context,
	c *shoal.Credentials,
) (*shoal.Principal, error) {
	a.link.Join(ctx)
	epoch := a.epoch.Load()
	if a.cfg.Login == Anyone || a.cfg.Anonymous && a.cfg.Login == ByUserName && c.UserName == "" {
		anyone := answer{user: &User{Verified: true}}
		return a.principal(c.UserName, &login{unasked: true}, anyone, epoch)
	}
	q := &Query{Name: c.UserName, Credentials: c}
	if a.cfg.Login == ByClientID {
		q.Name = c.ClientID
	}
	if (q.Name == "" || len(c.Password) == 0) && !a.cfg.NoPassword {
		a.n.badPassword.Add(1)
		return nil, badPassword(errors.New("no name or no password was given"))
	}
	found, err := a.user(ctx, q)
	switch {
	case isDown(err) && a.cfg.WhenDown == Allow:
		a.n.allowedDown.Add(1)
		l := &login{unasked: true, whileDown: true}
		return a.principal(q.Name, l, answer{user: &User{Verified: true}}, epoch)
	case err != nil:
		return nil, unavailable(err)
	}
	if err := a.verify(ctx, q, found); err != nil {
		return nil, err
	}
	name := cmp.Or(found.user.Name, q.Name)
	if found.user.Verified || name != q.Name {
		a.foundOtherwise.Store(true)
	} else {
		a.foundByName.Store(true)
	}
	l := &login{from: ipnet.Of(c.RemoteAddr)}
	_, hasUsers := a.source.(shoal.UserChecker) // unlike a source of tokens or certificates
	if a.cfg.Local && hasUsers && name == q.Name {
		l.findAs = packets.Some(name)
	}
	if !found.user.Verified {
		l.asked = q.Name
	}
	return a.principal(name, l, found, epoch)
}

// mountOf returns the mount point of a user.
func (a *Authenticator) mountOf(u *User) string {
	if u.MountPoint == "" && a.cfg.MountAttribute != "" {
		return u.Attributes[a.cfg.MountAttribute]
	}
	return u.MountPoint
}

// tenantOf returns the tenant of a user, or the refusal if that is missing or invalid.
func (a *Authenticator) tenantOf(u *User) (string, error) {
	tenant := u.Tenant
	if attribute := a.cfg.TenantAttribute; tenant == "" && attribute != "" {
		tenant = u.Attributes[attribute]
		if tenant == "" {
			return "", notAuthorized("your user needs one text in " + attribute + ", as its tenant")
		}
	}
	if tenant == "" {
		return "", nil
	}
	if err := shoal.CheckTenant(tenant); err != nil {
		return "", &shoal.Error{
			ReasonCode: packets.NotAuthorized, Reason: "the tenant of your user is invalid",
			Err: fmt.Errorf("%s: %w", a.cfg.Name, err),
		}
	}
	return tenant, nil
}

// principal is principalOf for a login, which it counts.
func (a *Authenticator) principal(name string, l *login, found answer,
	epoch uint64,
) (*shoal.Principal, error) {
	p, err := a.principalOf(name, l, found, epoch)
	if err != nil {
		a.n.otherRefusal.Add(1)
		return nil, err
	}
	a.n.logins.Add(1)
	return p, nil
}

// principalOf returns the Principal of a client. If Config.MountAttribute is set and the user has
// no mount point, it refuses the client, who would otherwise have access to the topics of all
// tenants.
func (a *Authenticator) principalOf(name string, l *login, found answer,
	epoch uint64,
) (*shoal.Principal, error) {
	u := found.user
	mount := a.mountOf(u)
	if a.cfg.MountAttribute != "" && mount == "" {
		return nil, notAuthorized("your user has no " + a.cfg.MountAttribute)
	}
	if err := shoal.CheckMountPoint(mount); err != nil {
		return nil, &shoal.Error{
			ReasonCode: packets.NotAuthorized,
			Err:        fmt.Errorf("%s: user %q: %w", a.cfg.Name, name, err),
		}
	}
	tenant, err := a.tenantOf(u)
	if err != nil {
		return nil, err
	}
	l.by = a
	l.known.Store(&known{user: u, at: found.at, epoch: epoch, of: a})
	return &shoal.Principal{
		Name: name, Data: l, Expires: u.Expires, ClientID: u.ClientID, Tenant: tenant,
		MountPoint: mount, Limits: u.Limits, Attributes: u.Attributes, Groups: u.Groups,
	}, nil
}

// Lookup returns a user from the cache or the source, without verifying a password. The errors
// are [ErrUnknownUser], [ErrRefused] and [ErrMalformed]; others mean that the query has failed.
// The Tenant of the result follows Config.TenantAttribute.
func (a *Authenticator) Lookup(ctx context.Context, name string) (*User, error) {
	a.link.Join(ctx)
	found, err := a.user(ctx, &Query{Name: name, Credentials: &shoal.Credentials{UserName: name}})
	if err == nil {
		err = found.refusal
	}
	if err != nil {
		return nil, err
	}
	known := *found.user
	known.Tenant, err = a.tenantOf(found.user)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return &known, nil
}

// user returns the user from the cache or from the source.
func (a *Authenticator) user(ctx context.Context, q *Query) (answer, error) {
	if a.cfg.Local {
		return askHere(ctx, a, func(ctx context.Context) (answer, error) {
			return a.askUser(ctx, q)
		})
	}
	var extra string
	if k, ok := a.source.(Keyed); ok {
		extra = k.Key(q)
	}
	byName := a.mac("name", q.Name, extra)
	byPassword := a.mac("password", q.Name, extra, string(q.Credentials.Password))
	now := time.Now()
	var old answer
	var stale bool
	for _, key := range []string{byName, byPassword} {
		found, ok, fresh := cachesOf(a).users.get(key, now)
		if fresh && !a.isDue(ctx, found.at) {
			a.n.hits.Add(1)
			return found, nil
		}
		if ok {
			old = found
			stale = true
		}
	}
	return ask(ctx, a, cachesOf(a).users, question[answer]{
		kind: "user", key: byPassword, name: a.label(q.Name),
		ask: func(ctx context.Context) (answer, error) { return a.askUser(ctx, q) },
		keep: func(found answer) (string, time.Duration) {
			key := byName
			if errors.Is(found.refusal, ErrRefused) || found.user != nil && found.user.Verified {
				key = byPassword
			}
			return key, a.untilExpiry(found)
		},
	}, old, stale)
}

// untilExpiry returns for how long an answer can be cached. This ends at the latest when the user
// expires.
func (a *Authenticator) untilExpiry(found answer) time.Duration {
	ttl := a.until(found.refusal == nil)
	if found.user != nil && !found.user.Expires.IsZero() {
		ttl = min(ttl, time.Until(found.user.Expires))
	}
	return ttl
}

func (a *Authenticator) askUser(ctx context.Context, q *Query) (answer, error) {
	u, err := a.source.User(ctx, q)
	return a.answerOf(q.Name, u, err)
}

// answerOf converts the results of Source.User and Reviewer.Review. The error is not nil only if
// the source has failed.
func (a *Authenticator) answerOf(name string, u *User, err error) (answer, error) {
	switch {
	case errors.Is(err, ErrUnknownUser), errors.Is(err, ErrRefused):
		return answer{refusal: err, at: time.Now()}, nil
	case errors.Is(err, ErrMalformed):
		a.malformed(name, err)
		return answer{refusal: err, at: time.Now()}, nil
	case err == nil && u == nil:
		return answer{}, errors.New("the source returned neither a user nor an error")
	}
	return answer{user: u, at: time.Now()}, err
}

// verify returns an error if the client may not connect according to the answer of the source.
func (a *Authenticator) verify(ctx context.Context, q *Query, found answer) error {
	given := q.Credentials.Password
	u := found.user
	switch {
	case errors.Is(found.refusal, ErrUnknownUser):
		a.n.unknown.Add(1)
		a.verifyDecoy(ctx, q)
		return badPassword(found.refusal)
	case errors.Is(found.refusal, ErrMalformed):
		a.n.otherRefusal.Add(1)
		return badPassword(found.refusal)
	case found.refusal != nil:
		a.n.badPassword.Add(1)
		return badPassword(found.refusal)
	case !userlimits.Allows(u.Networks, ipnet.Of(q.Credentials.RemoteAddr)):
		a.n.otherRefusal.Add(1)
		a.verifyDecoy(ctx, q)
		return badPassword(&ipnet.OutsideError{User: q.Name})
	case !u.Verified:
		if err := a.verifyHash(ctx, q, u, given); err != nil {
			return err
		}
	}
	if u.Disabled {
		a.n.otherRefusal.Add(1)
		return notAuthorized("the user is disabled")
	}
	if expired(u) {
		a.n.otherRefusal.Add(1)
		return notAuthorized("the login has expired")
	}
	return nil
}

// verifyHash verifies a password. If the hash is slow and the password was correct before, it does
// not compute the hash again.
func (a *Authenticator) verifyHash(ctx context.Context, q *Query, u *User, given []byte) error {
	format := a.cfg.Passwords
	if u.Described {
		format = password.Format{}
	}
	h, err := format.Parse(u.Hash, u.Salt)
	if err != nil {
		a.n.otherRefusal.Add(1)
		a.malformed(q.Name, err)
		return badPassword(err)
	}
	var proof string
	if h.Slow() {
		cachesOf(a).decoy.CompareAndSwap(nil, h)
		proof = a.mac("proof", u.Hash, u.Salt, string(given))
		if _, known, _ := cachesOf(a).proofs.get(proof, time.Now()); known {
			return nil
		}
	}
	ok, err := a.cfg.Limiter.VerifyFrom(ctx, hostOf(q), h, given)
	switch {
	case err != nil:
		return unavailable(err)
	case !ok:
		a.n.badPassword.Add(1)
		if !h.Slow() {
			a.verifyDecoy(ctx, q)
		}
		return badPassword(ErrRefused)
	}
	if proof != "" && a.cfg.TTL > 0 {
		cachesOf(a).proofs.put(proof, struct{}{}, time.Now(), a.cfg.TTL, 0)
	}
	return nil
}

// verifyDecoy makes a refusal take as long as that of a user with a slow hash, so that its time
// does not tell which users exist.
func (a *Authenticator) verifyDecoy(ctx context.Context, q *Query) {
	if h := cachesOf(a).decoy.Load(); h != nil {
		_, _ = a.cfg.Limiter.VerifyFrom(ctx, hostOf(q), h, q.Credentials.Password)
	}
}

// hostOf returns the address of a client without its port.
func hostOf(q *Query) string {
	if q.Credentials.RemoteAddr == nil {
		return ""
	}
	address := q.Credentials.RemoteAddr.String()
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

func (a *Authenticator) malformed(name string, err error) {
	a.cfg.Logger.Warn("the stored data of a user is invalid", "source", a.cfg.Name,
		"name", name, "error", err)
}
