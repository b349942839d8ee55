package scram

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/auth/source"
)

// Stored returns [Users] that reads the keys from a source of users, such as a database. The
// source must contain the result of [Keys.String] as the password hash. The cache of a is used.
// Disabled users are treated as unknown. A client gets the tenant and the limits of its user, and
// must be in its networks.
//
// To use the rules of the source as well, combine the two:
//
//	x, err := scram.New(scram.Config{Users: scram.Stored(a)})
//	auth.Authorized(x, a)
func Stored(a *source.Authenticator) Users { return stored{a} }

type stored struct{ a *source.Authenticator }

// Keys implements Users.
func (s stored) Keys(ctx context.Context, userName string) (k Keys, ok bool, err error) {
	u, err := s.a.Lookup(ctx, userName)
	switch {
	case errors.Is(err, source.ErrUnknownUser), errors.Is(err, source.ErrRefused):
		return Keys{}, false, nil
	case err != nil:
		return Keys{}, false, err
	case u.Disabled || u.Hash == "":
		return Keys{}, false, nil
	}
	k, err = ParseKeys(u.Hash)
	if err != nil {
		return Keys{}, false, fmt.Errorf("scram: the stored password of user %q: %w", userName, err)
	}
	k.tenant = u.Tenant
	k.limits = u.Limits
	k.networks = u.Networks
	return k, true, nil
}

// UserExists implements shoal.UserChecker. Unlike for Keys, a disabled user exists.
func (s stored) UserExists(ctx context.Context, name string) (bool, error) {
	return s.a.UserExists(ctx, name)
}
