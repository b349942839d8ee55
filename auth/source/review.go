package source

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/packets"
)

// login is the Data of a Principal.
type login struct {
	by      *Authenticator
	asked   string     // the name in the query; empty if the source has verified the client
	unasked bool       // accepted without a query
	from    netip.Addr // of the client; invalid if it has none, or is absent
	known   atomic.Pointer[known]
	memo    atomic.Pointer[memo]

	findAs packets.Optional[string] // the name, if FindPrincipal needs no query for it
}

// IsFindable implements rights.Login. Another Authenticator may have changed p.
func (l *login) IsFindable(p *shoal.Principal) bool {
	u := l.known.Load().user
	tenant, _ := l.by.tenantOf(u) // the login has succeeded
	return l.findAs.Set && p.Name == l.findAs.Value && p.Tenant == tenant &&
		p.MountPoint == l.by.mountOf(u) && maps.Equal(p.Attributes, u.Attributes) &&
		slices.Equal(p.Groups, u.Groups)
}

// known is the last data of a user, and the number of invalidations at that time.
type known struct {
	user  *User
	epoch uint64
	of    *Authenticator // that counts epoch; a successor may check the clients of another
}

// revoked is the error for a connected client that must be disconnected.
type revoked struct {
	reason string
	// user is set if only the password has changed, so that the user still has rights.
	user *User
}

func (r *revoked) Error() string { return r.reason }

func isRevoked(err error) bool {
	var r *revoked
	return errors.As(err, &r)
}

// Review implements shoal.Reviewer. It refuses a connected client if its user was removed, was
// disabled or has expired, if the password, the tenant or the mount point has changed, if the
// client is no longer in the user's networks, or if a Source that is a [Reviewer] refuses it.
// If the Source verifies passwords itself and is no
// Reviewer, clients stay connected; use Broker.Ban to disconnect them. Clients also stay connected
// while the Source is unavailable.
func (a *Authenticator) Review(ctx context.Context, p *shoal.Principal) error {
	l := loginOf(p)
	if l == nil {
		return nil
	}
	u, err := a.current(ctx, p, l)
	if isRevoked(err) {
		err = &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: err.Error()}
	} else { // after another error, u is what the source has said last
		err = userlimits.ReviewNetworks(u.Networks, l.from)
	}
	if err != nil {
		a.n.revoked.Add(1)
	}
	return err
}

// current returns the current data of a connected client's user. After an invalidation it queries
// the source once. The error is a *revoked if the client must be disconnected. With any other
// error, it returns the previous data.
func (a *Authenticator) current(ctx context.Context, p *shoal.Principal, l *login) (*User, error) {
	k, epoch := l.known.Load(), a.epoch.Load()
	if k.epoch == epoch && k.of == a || l.unasked {
		return k.user, nil
	}
	u, err := a.again(ctx, p.Name, l, k.user)
	if err == nil {
		err = a.compare(p, k.user, u)
	}
	if err != nil {
		return k.user, err
	}
	l.known.Store(&known{u, epoch, a})
	return u, nil
}

// again queries the source about the user of a connected client.
func (a *Authenticator) again(
	ctx context.Context, name string, l *login, was *User,
) (*User, error) {
	if !was.Verified {
		found, err := a.user(ctx, &Query{
			Name: l.asked, Credentials: &shoal.Credentials{UserName: l.asked},
		})
		return found.user, errors.Join(err, refusalOf(found.refusal))
	}
	r, ok := a.source.(Reviewer)
	if !ok {
		return was, nil
	}
	found, err := query(ctx, a, func(ctx context.Context) (answer, error) {
		u, err := r.Review(ctx, was)
		return a.answerOf(name, u, err)
	})
	return found.user, errors.Join(err, refusalOf(found.refusal))
}

// refusalOf returns a *revoked if err means that the source refuses the user, and otherwise nil.
func refusalOf(err error) error {
	switch {
	case errors.Is(err, ErrUnknownUser):
		return &revoked{reason: "the user was deleted"}
	case errors.Is(err, ErrRefused), errors.Is(err, ErrMalformed):
		return &revoked{reason: "the login is not valid any more"}
	}
	return nil
}

// compare returns a *revoked if the changes of a user affect the login of a connected client.
func (a *Authenticator) compare(p *shoal.Principal, was, now *User) error {
	switch {
	case now.Disabled:
		return &revoked{reason: "the user is disabled"}
	case expired(now):
		return &revoked{reason: "the login has expired"}
	case a.mountOf(now) != p.MountPoint:
		return &revoked{reason: "the mount point of the user was changed"}
	}
	if tenant, err := a.tenantOf(now); err != nil || tenant != p.Tenant {
		return &revoked{reason: "the tenant of the user was changed"}
	}
	if now.Hash != was.Hash || now.Salt != was.Salt {
		return &revoked{reason: "the password was changed", user: now}
	}
	return nil
}

// memo has the rules of a client that were used last.
type memo struct {
	list   *acl.List
	user   *User
	access *acl.Access
}

func expired(u *User) bool { return !u.Expires.IsZero() && !time.Now().Before(u.Expires) }
