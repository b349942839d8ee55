package builtin

import (
	"context"
	"errors"
	"io"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/packets"
)

// clientIDAttribute is the attribute with the only ClientID under which a user may connect.
const clientIDAttribute = "required-client-id"

// Authenticate implements shoal.Authenticator.
func (u *Users) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	p, err := u.Authenticator.Authenticate(ctx, c)
	if err != nil {
		return nil, err
	}
	if id := p.Attributes[clientIDAttribute]; id != "" && id != c.ClientID {
		return nil, &shoal.Error{
			ReasonCode: packets.NotAuthorized, Reason: "the user must connect with another ClientID",
		}
	}
	return p, nil
}

// Review implements shoal.Reviewer as source.Authenticator does. It also disconnects a client whose
// limits have changed, so that it connects again with the new ones.
func (u *Users) Review(ctx context.Context, p *shoal.Principal) error {
	if err := u.Authenticator.Review(ctx, p); err != nil {
		return err
	}
	if now := source.UserOf(p); now != nil {
		return userlimits.ReviewLimits(p.Limits, now.Limits)
	}
	return nil
}

// logins is the source.Source. It decodes the records of a user at each login, so that the table is
// the only copy of the users in memory.
type logins struct{ u *Users }

var _ interface {
	source.Reviewer
	shoal.UserChecker
	io.Closer
} = logins{}

// read is the reader for clients.
func (l logins) read(ctx context.Context, key string) (*record, error) {
	t, _ := l.u.table.Load().(*shoal.Table)
	if t == nil {
		return nil, errNoBroker
	}
	l.u.inUse.add(key)
	return readerOf(t)(ctx, key)
}

// User implements source.Source.
func (l logins) User(ctx context.Context, q *source.Query) (*source.User, error) {
	u, err := l.lookUp(ctx, q.Name)
	if errors.Is(err, source.ErrUnknownUser) && len(l.u.cfg.FirstUsers) > 0 {
		// The first users may still be on their way into the table.
		_, err = l.u.open(ctx)
		if err == nil {
			return l.lookUp(ctx, q.Name)
		}
	}
	return u, err
}

func (l logins) lookUp(ctx context.Context, name string) (*source.User, error) {
	r, err := rightsOf(ctx, l.read, name)
	switch {
	case err != nil:
		return nil, err
	case !r.user.exists:
		return nil, source.ErrUnknownUser
	}
	settings := r.settings()
	return &source.User{
		Hash: r.user.hash, Verified: name == "", Disabled: r.user.disabled,
		Superuser: r.user.superuser, Attributes: r.user.attributes, MountPoint: r.user.mountPoint,
		Tenant: r.user.tenant, Groups: r.user.groups,
		Rules: r.compileWith(l.u.lists.get), HasRules: true,
		Networks: settings.Networks, Limits: settings.Limits.ForClient(),
	}, nil
}

// Rules implements source.Source. It is called only for clients that have not logged in here: for
// the will of a client whose node has failed, and if another authenticator knows the client.
func (l logins) Rules(ctx context.Context, s *source.Subject) (*acl.List, error) {
	l.u.inUse.add(withoutLogin + userPrefix + s.Name)
	r, err := rightsOf(ctx, l.read, s.Name)
	switch {
	case err != nil:
		return nil, err
	case r.user.disabled:
		return acl.Nothing(), nil
	case s.User == nil:
		s.User = &source.User{Superuser: r.user.superuser, Attributes: r.user.attributes}
	}
	return r.compileWith(l.u.lists.get), nil
}

// Review implements source.Reviewer. It is called only for anonymous clients, because all others
// have a password hash.
func (l logins) Review(ctx context.Context, _ *source.User) (*source.User, error) {
	return l.lookUp(ctx, "")
}

// UserExists implements shoal.UserChecker.
func (l logins) UserExists(ctx context.Context, name string) (bool, error) {
	return source.Has(ctx, l, name)
}

// Close is called by the method Close of Users.
func (l logins) Close() error {
	l.u.stop()
	l.u.running.Wait()
	return nil
}

// rights has all that decides about a user.
type rights struct {
	user  *record
	order acl.Order
	lists []*record // those with rules for the user, in their order
	// missing is a group of the user that does not exist, or nil. The user may then do nothing,
	// because the group may have denied what other rules allow.
	missing *record
}

// rightsOf reads the permissions of a user. The name "" stands for anonymous clients.
func rightsOf(ctx context.Context, read reader, name string) (*rights, error) {
	policy, err := read(ctx, policyKey)
	if err != nil {
		return nil, err
	}
	user := &record{key: policyKey, exists: policy.anonymous, rules: policy.anonymousRules}
	if name != "" {
		user, err = read(ctx, userPrefix+name)
		if err != nil {
			return nil, err
		}
	}
	r := &rights{user: user, order: policy.order, lists: []*record{user}}
	for _, name := range user.groups {
		g, err := read(ctx, groupPrefix+name)
		if err != nil {
			return nil, err
		}
		r.lists = append(r.lists, g)
		if !g.exists {
			r.missing = g
		}
	}
	r.lists = append(r.lists, policy)
	return r, nil
}

func (r *rights) compile() *acl.List { return r.compileWith(listOf) }

func (r *rights) compileWith(compile func(acl.Order, *record) *acl.List) (all *acl.List) {
	if r.missing != nil {
		return acl.Nothing()
	}
	for _, from := range r.lists {
		all = all.Merge(compile(r.order, from))
	}
	return all
}
