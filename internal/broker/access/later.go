package access

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// A will and a delayed message are published after the login that has asked for them. The broker
// then often knows only the name of the user, and a name alone may lack rights that the client had.

// ErrUserGone refuses what a user has left behind.
var ErrUserGone = &errs.Error{
	ReasonCode: packets.NotAuthorized, Reason: "the user was deleted, banned or refused",
}

// AuthorizeDelayed returns an error unless a client may still publish a message that it has sent
// earlier. The error is temporary if the source of users does not answer.
func (c *Control) AuthorizeDelayed(ctx context.Context, l StoredLogin, m Request) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout())
	defer cancel()
	p := &Principal{Name: l.Name, ClientID: l.ClientID, MountPoint: l.MountPoint}
	p.Tenant, _ = naming.SplitTenant(m.ClientID)
	if l.Realm != "" {
		p.Realm = &Realm{Name: l.Realm}
	}
	if c.isExcluded(m.ClientID, p) {
		return ErrUserGone
	}
	found, err := c.LookUp(ctx, m.ClientID, p)
	switch {
	case err != nil:
		return err
	case found != nil:
		p = found
	case !l.IsWhole:
		return nil
	}
	if err := c.reviewLater(ctx, p); err != nil {
		return err
	}
	m.Principal = p
	return c.Ask(ctx, &m)
}

// AuthorizeWill returns an error unless a client may publish its will now.
// A will does not wait for a Reviewer or a lookup that fails, unless it is denied without them.
func (c *Control) AuthorizeWill(ctx context.Context, will Request, isDelayed bool) error {
	if c.IsReadOnly(will.Topic) || naming.IsForeign(will.Topic, will.ClientID) {
		return &errs.Error{ReasonCode: packets.NotAuthorized}
	}
	var unanswered error
	will.Principal, unanswered = c.principalForWill(ctx, &will, isDelayed)
	if errors.Is(unanswered, ErrUserGone) || errors.Is(unanswered, errs.ErrAmbiguous) {
		return unanswered
	}
	if err := c.Ask(ctx, &will); err != nil {
		return cmp.Or(unanswered, err)
	}
	return nil
}

// principalForWill returns the Principal for which a will is authorized. The error is ErrUserGone,
// errs.ErrAmbiguous, or another temporary one with which the Principal has only a name.
func (c *Control) principalForWill(ctx context.Context, will *Request, isDelayed bool,
) (*Principal, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout())
	defer cancel()
	p := will.Principal
	var err error
	switch {
	case p == nil: // the will has no user
	case isDelayed && c.isExcluded(will.ClientID, p):
		return nil, ErrUserGone
	case p.Public == nil:
		var found *Principal
		if found, err = c.LookUp(ctx, will.ClientID, p); found != nil {
			p = found
		}
	case isDelayed:
		err = c.reviewLater(ctx, p)
	}
	switch {
	case IsRefused(ctx, err):
		return nil, ErrUserGone
	case errors.Is(err, errs.ErrAmbiguous):
		return nil, err
	case err != nil && p.Public == nil:
		return p, errs.ErrTryAgain
	}
	return p, nil
}

// isExcluded reports whether a user is banned, or a ClientID for good. A ban of a ClientID that
// ends may be due to flapping, which takes no right away.
func (c *Control) isExcluded(clientID string, p *Principal) bool {
	if c.cfg.Bans.Find("", p.Name, netip.Addr{}, time.Now()) != nil {
		return true
	}
	ban := c.cfg.Bans.Find(clientID, "", netip.Addr{}, time.Now())
	return ban != nil && ban.Until.IsZero()
}

// reviewLater asks the Reviewer whether the user of a login that has ended still has its rights.
func (c *Control) reviewLater(ctx context.Context, p *Principal) error {
	if err := c.Review(withFreshAnswers(ctx), p); !errors.Is(err, ErrLogInAgain) {
		return errs.FromAuth(err)
	}
	return nil
}

// LookUp returns the whole Principal for one that has only a name, or nil if the Authenticator
// cannot tell. The error is ErrUserGone, or a temporary one.
func (c *Control) LookUp(ctx context.Context, clientID string, named *Principal,
) (*Principal, error) {
	found, err := c.FindPrincipal(ctx, clientID, named)
	if !IsRefused(ctx, err) {
		return found, err
	}
	ask := c.cfg.Funcs.UserExists
	if c.cfg.Funcs.RealmOf != nil {
		ask = c.cfg.Funcs.RealmOf(named).UserExists
	} else if named.RealmOrNone().Name != "" {
		ask = nil
	}
	if ask == nil || c.cfg.KeepSessionsOfDeletedUsers {
		return nil, nil
	}
	exists := true
	err = nil
	c.cfg.Guard.Call(func() { exists, err = ask(ctx, named.Name) })
	switch {
	case errors.Is(err, errors.ErrUnsupported), err == nil && exists:
		return nil, nil
	case err != nil:
		return nil, &errs.Error{ReasonCode: packets.ServerUnavailable, Err: err}
	}
	return nil, ErrUserGone
}
