package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/packets"
)

// Authenticate returns the Principal of a client without an Authentication Method.
func (c *Control) Authenticate(ctx context.Context, cr Credentials) (*Principal, error) {
	if c.cfg.Funcs.Authenticate == nil {
		return &Principal{Name: cr.Connect.UserName.Value}, nil
	}
	p, err := c.cfg.Funcs.Authenticate(ctx, cr)
	if err := c.LoginResult(ctx, err); err != nil {
		return nil, err
	}
	return p, nil
}

// LoginResult is checkTracker.Result for the answer of the Authenticator.
func (c *Control) LoginResult(ctx context.Context, err error) error {
	return c.logins.Result(ctx, err, c.cfg.Log)
}

// LoginFailure is checkTracker.Failure.
func (c *Control) LoginFailure() *CheckFailure { return c.logins.Failure() }

// CheckFailure returns why the permissions of connected clients cannot be checked, or "".
func (c *Control) CheckFailure() string {
	if err := c.sources.Failure(); err != nil {
		return FailureText(err, c.cfg.Log)
	}
	if f := cmp.Or(c.decisions.Failure(), c.reviews.Failure()); f != nil {
		return f.Text()
	}
	return ""
}

// CheckMethod refuses an Authentication Method that is not supported [MQTT-4.12.0-1].
func (c *Control) CheckMethod(method string) error {
	if slices.Contains(c.cfg.Funcs.Methods, method) {
		return nil
	}
	reason := "this server knows no authentication methods; connect without one"
	if len(c.cfg.Funcs.Methods) > 0 {
		reason = "this server does not know the authentication method; use " +
			strings.Join(c.cfg.Funcs.Methods, " or ")
	}
	return &errs.Error{ReasonCode: packets.BadAuthenticationMethod, Reason: reason}
}

// Review returns the answer of the Reviewer. A panic counts as no objection.
func (c *Control) Review(ctx context.Context, p *Principal) (err error) {
	if c.cfg.Funcs.Review != nil {
		c.cfg.Guard.Call(func() { err = c.cfg.Funcs.Review(ctx, p) })
		_ = c.reviews.Result(ctx, err, c.cfg.Log) // only for the status
	}
	return err
}

// FindsPrincipals reports whether FindPrincipal can succeed.
func (c *Control) FindsPrincipals() bool { return c.cfg.Funcs.FindPrincipal != nil }

// FindPrincipal returns the whole Principal for one that has only a name.
func (c *Control) FindPrincipal(ctx context.Context, clientID string, named *Principal,
) (found *Principal, err error) {
	if c.cfg.Funcs.FindPrincipal == nil {
		return nil, errors.ErrUnsupported
	}
	err = c.cfg.Guard.Ask(func() (err error) {
		found, err = c.cfg.Funcs.FindPrincipal(ForBroker(ctx), clientID, named)
		return errs.FromAuth(err)
	})
	return found, err
}

// WhyOwnerRemains returns "" only if the Authenticator says that the owner of a session does not
// exist, and otherwise the remedy. realm is that of the client who wants the ClientID. It returns
// an error instead if the Authenticator cannot decide now.
func (c *Control) WhyOwnerRemains(ctx context.Context, owner *Principal, realm *Realm,
) (string, error) {
	name := owner.Name
	ask := realm.UserExists
	if other := owner.RealmOrNone().Name; other != realm.Name && (other != "" || !realm.Inherits) {
		return fmt.Sprintf("use another ClientID, or delete the session of the user "+
			"%.64q, who is from another source of users, %q", name, other), nil
	}
	if realm == &noRealm {
		ask = c.cfg.Funcs.UserExists
	}
	exists := true
	err := errors.ErrUnsupported
	if ask != nil && !c.cfg.KeepSessionsOfDeletedUsers {
		err = guard.ErrPanic
		c.cfg.Guard.Call(func() { exists, err = ask(ctx, name) })
	}
	var remedy string
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		remedy = "use another ClientID, or delete the session of the user %.64q"
	case errs.IsUndecided(err):
		return "", c.LoginResult(ctx, err)
	case err != nil:
		remedy = "the source of users did not say whether the user %.64q still exists; check it"
	case exists:
		remedy = "use another ClientID, or delete the user %.64q or the session"
	default:
		return "", nil
	}
	return fmt.Sprintf(remedy, name), nil
}
