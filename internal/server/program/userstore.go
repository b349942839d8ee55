package program

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/admin"
)

// redisUsers lets the HTTP API change the users of the first source of the type redis, even after a
// reload has replaced that.
type redisUsers struct{ auth *authenticator }

var _ admin.UserStore = redisUsers{}

func (r redisUsers) store() (admin.UserStore, error) {
	for _, s := range r.auth.now.Load().sources {
		if s.editor != nil {
			return s.editor, nil
		}
	}
	return nil, errors.New("there is no source of the type redis any more")
}

func (r redisUsers) with(fn func(s admin.UserStore) error) error {
	s, err := r.store()
	if err != nil {
		return err
	}
	return fn(s)
}

// Users implements admin.UserStore.
func (r redisUsers) Users(ctx context.Context) (map[string]bool, error) {
	s, err := r.store()
	if err != nil {
		return nil, err
	}
	return s.Users(ctx)
}

// AddUser implements admin.UserStore.
func (r redisUsers) AddUser(ctx context.Context, name, password string, allow bool) error {
	return r.with(func(s admin.UserStore) error { return s.AddUser(ctx, name, password, allow) })
}

// ChangeUser implements admin.UserStore.
func (r redisUsers) ChangeUser(ctx context.Context, name, password string, allow *bool,
) (bool, error) {
	s, err := r.store()
	if err != nil {
		return false, err
	}
	return s.ChangeUser(ctx, name, password, allow)
}

// DeleteUser implements admin.UserStore.
func (r redisUsers) DeleteUser(ctx context.Context, name string) error {
	return r.with(func(s admin.UserStore) error { return s.DeleteUser(ctx, name) })
}

// Rules implements admin.UserStore.
func (r redisUsers) Rules(ctx context.Context, name string) (map[string]string, error) {
	s, err := r.store()
	if err != nil {
		return nil, err
	}
	return s.Rules(ctx, name)
}

// SetRule implements admin.UserStore.
func (r redisUsers) SetRule(ctx context.Context, name, filter string, access int) error {
	return r.with(func(s admin.UserStore) error { return s.SetRule(ctx, name, filter, access) })
}

// DeleteRule implements admin.UserStore.
func (r redisUsers) DeleteRule(ctx context.Context, name, filter string) error {
	return r.with(func(s admin.UserStore) error { return s.DeleteRule(ctx, name, filter) })
}
