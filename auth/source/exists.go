package source

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// UserExists implements shoal.UserChecker. It always queries the source, because a cached answer
// could end the session of a user who has just been created.
//
// If the Source is a shoal.UserChecker itself, that decides. Otherwise Source.User does, but only
// if all logins so far have shown that it finds users by the name of their Principal and without
// their password.
func (a *Authenticator) UserExists(ctx context.Context, name string) (bool, error) {
	ask := func(ctx context.Context) (bool, error) { return Has(ctx, a.source, name) }
	checker, knows := a.source.(shoal.UserChecker)
	_, keyed := a.source.(Keyed)
	switch {
	case a.cfg.Login == Anyone:
		return false, errors.ErrUnsupported
	case name == "" && a.cfg.Anonymous && a.cfg.Login == ByUserName:
		return true, nil
	case name == "" && !a.cfg.NoPassword:
		return false, nil
	case knows:
		ask = func(ctx context.Context) (bool, error) { return checker.UserExists(ctx, name) }
	case keyed || !a.foundByName.Load() || a.foundOtherwise.Load():
		return false, errors.ErrUnsupported
	}
	if !a.begin() {
		return false, errClosed
	}
	defer a.asking.Done()
	var unsupported error // it is no failure of the source
	exists, err := query(ctx, a, func(ctx context.Context) (bool, error) {
		exists, err := ask(ctx)
		if errors.Is(err, errors.ErrUnsupported) {
			unsupported = err
			err = nil
		}
		return exists, err
	})
	return exists, errors.Join(err, unsupported)
}

// FindPrincipal implements shoal.PrincipalFinder. It finds the users of SQL, of Redis and of a
// source with Config.Local by their names. Other sources are asked only if all logins so far have
// shown that this needs no password.
func (a *Authenticator) FindPrincipal(ctx context.Context, named *shoal.Principal,
) (*shoal.Principal, error) {
	a.link.Join(ctx)
	if !access.IsForBroker(ctx) {
		a.hasLent.Store(true)
	}
	_, keyed := a.source.(Keyed)
	findsByName := a.cfg.Local || access.FindsByName(a.source) ||
		!keyed && a.foundByName.Load() && !a.foundOtherwise.Load()
	if !findsByName || a.cfg.Login == Anyone {
		return nil, errors.ErrUnsupported
	}
	name, epoch := named.Name, a.epoch.Load()
	found, err := a.user(ctx, &Query{Name: name, Credentials: &shoal.Credentials{UserName: name}})
	switch {
	case err != nil:
		return nil, unavailable(err)
	case found.refusal != nil:
		return nil, found.refusal
	case found.user.Name != "" && found.user.Name != name, expired(found.user):
		return nil, errors.ErrUnsupported
	case found.user.Disabled && access.IsForLogin(ctx):
		return nil, access.ErrDisabled
	}
	l := new(login)
	if !found.user.Verified {
		l.asked = name
	}
	return a.principalOf(name, l, found, epoch)
}

// Has reports whether s.User finds a user by name. A Source whose users have a Hash and no Name of
// their own can implement shoal.UserChecker with it.
func Has(ctx context.Context, s Source, name string) (bool, error) {
	_, err := s.User(ctx, &Query{Name: name, Credentials: &shoal.Credentials{UserName: name}})
	switch {
	case errors.Is(err, ErrUnknownUser):
		return false, nil
	case errors.Is(err, ErrRefused), errors.Is(err, ErrMalformed):
		return true, nil
	}
	return err == nil, err
}
