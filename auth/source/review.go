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
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// login is the Data of a Principal.
type login struct {
	by        *Authenticator
	asked     string     // the name in the query; empty if the source has verified the client
	unasked   bool       // accepted without a query
	whileDown bool       // accepted without a query because of Config.WhenDown
	from      netip.Addr // of the client; invalid if it has none, or is absent
	known     atomic.Pointer[known]
	memo      atomic.Pointer[memo]

	findAs packets.Optional[string] // the name, if FindPrincipal needs no query for it
}

// IsFindable implements access.Login. Another Authenticator may have changed p.
func (l *login) IsFindable(p *shoal.Principal) bool {
	u := l.known.Load().user
	tenant, _ := l.by.tenantOf(u) // the login has succeeded
	return l.findAs.Set && p.Name == l.findAs.Value && p.Tenant == tenant &&
		p.MountPoint == l.by.mountOf(u) && maps.Equal(p.Attributes, u.Attributes) &&
		slices.Equal(p.Groups, u.Groups)
}

// IsUnverified tells the broker whether the client was accepted without a query.
func (l *login) IsUnverified() bool { return l.unasked }

// known is the last data of a user, and the number of invalidations at that time.
type known struct {
	user  *User
	at    time.Time // when the source has said so
	epoch uint64
	// of is the Authenticator that counts epoch; a successor may check the clients of another.
	of        *Authenticator
	isRefused bool // a later query has refused the user
	// ambiguous is the error of a later query that may mean that the user was deleted. It holds
	// until the source decides, and at is then the time of the last query.
	ambiguous error
}

// revoked is the error for a connected client that must be disconnected.
type revoked struct {
	reason string
	// user is set if only the password has changed, so that the user still has
	// permissions.
	user *User
}

func (r *revoked) Error() string { return r.reason }

func (r *revoked) refusal() error {
	e := &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: r.reason}
	if r.user != nil {
		e.Err = access.ErrLogInAgain
	}
	return e
}

func isRevoked(err error) bool {
	return errors.As(err, new(*revoked))
}

// Review implements shoal.Reviewer. It refuses a connected client if its user was removed, was
// disabled or has expired, if the password, the tenant or the mount point has changed, if the
// client is no longer in the user's networks, or if a Source that is a [Reviewer] refuses it. If
// the Source verifies passwords itself and is not a Reviewer, clients stay connected; use
// Broker.Revoke to disconnect them. Clients also stay connected while the Source is unavailable.
// One that [Allow] has let in has to log in again when the Source is back.
func (a *Authenticator) Review(ctx context.Context, p *shoal.Principal) error {
	l := loginOf(p)
	if l == nil {
		return nil
	}
	a.link.Join(ctx)
	if access.WantsFreshAnswers(ctx) {
		a.isReviewed.Store(true)
	}
	if l.whileDown && a.answers(ctx, p.Name) {
		return &shoal.Error{
			ReasonCode: packets.AdministrativeAction,
			Reason:     "your password was not checked while the users were unavailable; connect again",
		}
	}
	u, err := a.current(ctx, p, l)
	if errors.Is(err, errs.ErrAmbiguous) {
		return a.undecided(p, err)
	}
	if why, ok := errors.AsType[*revoked](err); ok {
		err = why.refusal()
	} else { // after another error, u is what the source has said last
		err = userlimits.ReviewNetworks(u.Networks, l.from)
	}
	if err != nil {
		a.n.revoked.Add(1)
	}
	return err
}

// current returns the current data of a connected client's user. After an invalidation, and when a
// review is due, it queries the source once. The error is a *revoked if the client must be
// disconnected. With any other error, it returns the previous data.
func (a *Authenticator) current(ctx context.Context, p *shoal.Principal, l *login) (*User, error) {
	k, epoch := l.known.Load(), a.epoch.Load()
	isCurrent := k.epoch == epoch && k.of == a && !k.isRefused && !a.isDue(ctx, k.at)
	if k.ambiguous != nil {
		isCurrent = time.Since(k.at) < ambiguousTTL
	}
	if isCurrent || l.unasked {
		return k.user, k.ambiguous
	}
	found, err := a.again(ctx, p.Name, l, k.user)
	if err == nil {
		err = a.compare(p, k.user, found.user)
	}
	switch {
	case isRevoked(err):
		l.known.Store(&known{user: k.user, of: k.of, isRefused: true})
	case err != nil && k.ambiguous != nil:
		err = k.ambiguous
		fallthrough
	case errors.Is(err, errs.ErrAmbiguous):
		l.known.Store(&known{user: k.user, of: k.of, at: time.Now(), ambiguous: err})
	}
	if err != nil {
		return k.user, err
	}
	l.known.Store(&known{user: found.user, at: found.at, epoch: epoch, of: a})
	return found.user, nil
}

// recentAnswer is the age up to which a review takes an answer as it is, so that the clients of one
// user do not cause a query each.
const recentAnswer = 5 * time.Second

// isDue reports whether a review must ask again about what the source has said at a time. It is so
// if the answer would be older than Config.Recheck at the broker's next review.
func (a *Authenticator) isDue(ctx context.Context, at time.Time) bool {
	return a.cfg.Recheck >= 0 && access.WantsFreshAnswers(ctx) &&
		time.Since(at) > max(a.cfg.Recheck-access.RecheckInterval, 0)+recentAnswer
}

// answers reports whether the source answers a query about a name.
func (a *Authenticator) answers(ctx context.Context, name string) bool {
	_, err := a.UserExists(ctx, name)
	if errors.Is(err, errors.ErrUnsupported) {
		_, err = query(ctx, a, func(ctx context.Context) (bool, error) {
			return Has(ctx, a.source, name)
		})
	}
	return err == nil || errors.Is(err, ErrRejected)
}

// again queries the source about the user of a connected client.
func (a *Authenticator) again(
	ctx context.Context, name string, l *login, was *User,
) (answer, error) {
	if !was.Verified {
		found, err := a.user(ctx, &Query{
			Name: l.asked, Credentials: &shoal.Credentials{UserName: l.asked},
		})
		return found, errors.Join(err, refusalOf(found.refusal))
	}
	r, ok := a.source.(Reviewer)
	if !ok {
		return answer{user: was, at: time.Now()}, nil
	}
	found, err := query(ctx, a, func(ctx context.Context) (answer, error) {
		u, err := r.Review(ctx, was)
		return a.answerOf(name, u, err)
	})
	return found, errors.Join(err, refusalOf(found.refusal))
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
