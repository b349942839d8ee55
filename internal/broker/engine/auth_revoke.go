package engine

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/checks"
	"github.com/shoalmq/shoal/internal/broker/recheck"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/packets"
)

// OnRevoke adds a function that ends what a user has begun outside the engine. Revoke calls it when
// the user's connections to this node have ended.
func (b *Broker) OnRevoke(fn func(context.Context, recheck.User) error) {
	b.revocations.Observe(fn)
}

// Revoke is shoal.Broker.Revoke for this node.
func (b *Broker) Revoke(ctx context.Context, u recheck.User) error {
	b.sources.Forget(u.Name) // first, so that a client that connects again is looked up
	b.revocations.Add(u, b.limits.Load().ConnectTimeout)
	conns := slices.DeleteFunc(b.conns.all(), func(c *Conn) bool {
		who := c.who.Load()
		return who == nil || c.local != nil || !u.Is(who.principal.Tenant, who.principal.Name)
	})
	for _, c := range conns {
		c.outdateRights()
		c.kick(closeReason{
			code: packets.NotAuthorized, reason: checks.ReasonRevoked, isRevoked: true,
		})
	}
	// A hook of one of these connections may be the caller, so the wait has a limit.
	ending, cancel := context.WithTimeout(ctx, CloseTimeout)
	defer cancel()
	for _, c := range conns {
		c.awaitStopped(ending, CloseTimeout)
	}
	for w := range b.wills.delayed.Range {
		w.(*Will).revoke(u)
	}
	return b.revocations.Tell(ctx, u)
}

// revoke cancels a delayed will if it is that of a user.
func (w *Will) revoke(u recheck.User) {
	w.mu.Lock()
	client := w.client
	w.mu.Unlock()
	if tenant, _ := tenancy.Split(client.ClientID); u.Is(tenant, client.Principal.Name) {
		AwaitCancelled(w.cancelByClient())
	}
}

// A will and a delayed message are published after the login that has asked for them. The broker
// then often knows only the name of the user, and a name alone may lack rights that the client had.

var errUserGone = &errs.Error{
	ReasonCode: packets.NotAuthorized, Reason: "the user was deleted, banned or refused",
}

// AuthorizeDelayed returns an error unless a client may still publish a message that it has sent
// earlier. The error is temporary if the source of users does not answer.
func (b *Broker) AuthorizeDelayed(ctx context.Context, l recheck.Login, m *Message) error {
	ctx, cancel := context.WithTimeout(b.WithPublic(ctx), b.limits.Load().ConnectTimeout)
	defer cancel()
	p := &Principal{Name: l.Name, ClientID: l.ClientID, MountPoint: l.MountPoint}
	p.Tenant, _ = tenancy.Split(m.Publisher)
	if l.Realm != "" {
		p.Realm = &Realm{Name: l.Realm}
	}
	if b.isExcluded(m.Publisher, p) {
		return errUserGone
	}
	found, err := b.lookUp(ctx, m.Publisher, p)
	switch {
	case err != nil:
		return err
	case found != nil:
		p = found
	case !l.IsWhole:
		return nil
	}
	if err := b.reviewLater(ctx, p); err != nil {
		return err
	}
	return b.ask(func() error {
		return b.authorize(ctx, &AccessRequest{
			ClientID: m.Publisher, Principal: p, Action: ActionPublish, Topic: m.TopicName,
			QoS: m.QoS, Retain: m.Retain,
		})
	})
}

// principalForWill returns the Principal for which a will is authorized, or errUserGone. A will
// does not wait for a Reviewer or a lookup that fails.
func (b *Broker) principalForWill(client ClientInfo, isDelayed bool) (*Principal, error) {
	ctx, cancel := context.WithTimeout(b.life, b.limits.Load().ConnectTimeout)
	defer cancel()
	p := client.Principal
	var err error
	switch {
	case p == nil: // the will has no user
	case isDelayed && b.isExcluded(client.ClientID, p):
		return nil, errUserGone
	case p.Public == nil:
		var found *Principal
		if found, err = b.lookUp(ctx, client.ClientID, p); found != nil {
			p = found
		}
	case isDelayed:
		err = b.reviewLater(ctx, p)
	}
	if isRefused(ctx, err) {
		return nil, errUserGone
	}
	return p, nil
}

// isExcluded reports whether a user is banned, or a ClientID for good. A ban of a ClientID that
// ends may be due to flapping, which takes no right away.
func (b *Broker) isExcluded(clientID string, p *Principal) bool {
	if b.banList.Find("", p.Name, netip.Addr{}, time.Now()) != nil {
		return true
	}
	ban := b.banList.Find(clientID, "", netip.Addr{}, time.Now())
	return ban != nil && ban.Until.IsZero()
}

// reviewLater asks the Reviewer whether the user of a login that has ended still has its rights.
func (b *Broker) reviewLater(ctx context.Context, p *Principal) error {
	if err := b.review(recheck.WithFreshAnswers(ctx), p); !errors.Is(err, recheck.ErrLogInAgain) {
		return errs.FromHook(err)
	}
	return nil
}

// lookUp returns the whole Principal for one that has only a name, or nil if the Authenticator
// cannot tell. The error is errUserGone, or a temporary one.
func (b *Broker) lookUp(ctx context.Context, clientID string, named *Principal,
) (*Principal, error) {
	found, err := b.findPrincipal(ctx, clientID, named)
	if !isRefused(ctx, err) {
		return found, err
	}
	ask := b.access.UserExists
	if b.access.RealmOf != nil {
		ask = b.access.RealmOf(named).UserExists
	} else if named.realm().Name != "" {
		ask = nil
	}
	if ask == nil || b.cfg.Compatibility.KeepSessionsOfDeletedUsers {
		return nil, nil
	}
	exists := true
	err = nil
	b.Guard(func() { exists, err = ask(ctx, named.Name) })
	switch {
	case errors.Is(err, errors.ErrUnsupported), err == nil && exists:
		return nil, nil
	case err != nil:
		return nil, &errs.Error{ReasonCode: packets.ServerUnavailable, Err: err}
	}
	return nil, errUserGone
}
