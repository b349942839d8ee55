package program

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/scram"
	"github.com/shoalmq/shoal/auth/source"
	brokeraccess "github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/packets"
)

// newSCRAMSource creates a source that verifies the users of keysOf with SCRAM.
func newSCRAMSource(n config.Named, f *config.SCRAMSource, keysOf *userSource,
) (*userSource, error) {
	cfg := scram.Config{Users: scram.Stored(keysOf.users)}
	if f.Secret != "" {
		cfg.Secret = []byte(f.Secret)
	}
	a, err := scram.New(cfg)
	if err != nil {
		return nil, err
	}
	s := &scramUsers{a, keysOf.users}
	return &userSource{
		Named: n, origin: &n, login: s, rights: s, keysOf: keysOf, what: keysOf.what + ", with SCRAM",
	}, nil
}

// scramUsers gives clients that have logged in with SCRAM what their source says about them, which
// package scram does not know.
type scramUsers struct {
	*scram.Authenticator
	users *source.Authenticator
}

// complete returns p with the mount point of its user.
func (s *scramUsers) complete(ctx context.Context, p *shoal.Principal) (*shoal.Principal, error) {
	u, err := s.users.Lookup(ctx, p.Name)
	if err != nil {
		return nil, &shoal.Error{ReasonCode: packets.ServerUnavailable, Err: err}
	}
	own := *p
	own.Groups = u.Groups
	own.MountPoint = u.MountPoint
	own.Attributes = u.Attributes
	own.Expires = u.Expires
	return &own, nil
}

// Review implements shoal.Reviewer.
func (s *scramUsers) Review(ctx context.Context, p *shoal.Principal) error {
	if err := s.Authenticator.Review(ctx, p); err != nil {
		return err
	}
	now, err := s.complete(ctx, p)
	if err == nil && now.MountPoint != p.MountPoint {
		return errors.New("the mount point of the user was changed")
	}
	return err
}

// Authorize implements shoal.Authorizer.
func (s *scramUsers) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	if u, err := s.users.Lookup(ctx, r.Principal.Name); err == nil && u.Superuser {
		brokeraccess.AdmitSuperuser(ctx)
		return nil
	}
	return s.users.Authorize(ctx, r)
}

// scramExchange is the exchange of one client with a source of the type scram.
type scramExchange struct {
	shoal.AuthenticationExchange
	users *scramUsers
	admit func(p *shoal.Principal) (*shoal.Principal, error)
}

// Step implements shoal.AuthenticationExchange.
func (x scramExchange) Step(ctx context.Context, data []byte) (shoal.AuthenticationStep, error) {
	step, err := x.AuthenticationExchange.Step(ctx, data)
	if err != nil || !step.Done {
		return step, err
	}
	step.Principal, err = x.users.complete(ctx, step.Principal)
	if err == nil {
		step.Principal, err = x.admit(step.Principal)
	}
	return step, err
}
