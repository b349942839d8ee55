package builtin

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
)

// User is a user without its password.
type User struct {
	// Name has up to 256 bytes, without control characters, and without spaces at its ends.
	Name   string
	Groups []string // up to 100, which must exist
	Rules  []acl.Rule
	// Attributes has up to 100 values for rules with %{name}, and for hooks.
	Attributes map[string]string
	// Tenant is that of its clients, or "". Rules do not contain it, and the names of users are
	// unique among all tenants.
	Tenant string
	// MountPoint is the prefix of all topics of the user. Rules contain it.
	MountPoint string
	// Networks are those from which it may connect. If it has none, those of the first of its
	// groups that has some apply, and otherwise it may connect from anywhere.
	Networks  []netip.Prefix
	Limits    Limits
	Superuser bool // may do everything
	Disabled  bool // may not connect
	// Version changes with each change of the user, including its password.
	Version uint64
}

func (r *record) user() User {
	return User{
		Name: r.name(), Groups: r.groups, Rules: r.rules, Attributes: r.attributes,
		Tenant: r.tenant, Networks: r.settings.Networks, Limits: Limits(r.settings.Limits),
		MountPoint: r.mountPoint, Superuser: r.superuser, Disabled: r.disabled, Version: r.version,
	}
}

func (r *record) setUser(u *User) {
	r.groups = u.Groups
	r.rules = u.Rules
	r.attributes = u.Attributes
	r.tenant = u.Tenant
	r.mountPoint = u.MountPoint
	r.settings = settingsOf(u.Limits, u.Networks)
	r.superuser, r.disabled = u.Superuser, u.Disabled
}

// Get returns a user.
func (u *Users) Get(ctx context.Context, name string) (User, error) {
	r, err := u.get(ctx, userPrefix+name)
	if err != nil {
		return User{}, err
	}
	return r.user(), nil
}

func (u *Users) get(ctx context.Context, key string) (*record, error) {
	t, err := u.open(ctx)
	if err != nil {
		return nil, err
	}
	return readerOf(t).existing(ctx, key)
}

// ListOptions select one page of users or groups. The zero value selects the first 100.
type ListOptions struct {
	Prefix string // the beginning of the name; unlike Search, it needs no look at other names
	Search string // a part of the name, in upper or lower case
	Group  string // only the members of this group
	Tenant string // only the users of this tenant
	After  string // next of the previous page
	Limit  int    // default 100, at most 1,000
}

// List returns users in the order of their names. next is empty on the last page. A page may be
// short although more follow, because a call looks at no more than 250,000 users.
func (u *Users) List(ctx context.Context, o ListOptions) (users []User, next string, err error) {
	next, err = u.list(ctx, userPrefix, o, func(r *record) { users = append(users, r.user()) })
	return users, next, err
}

const maxScanned = 250_000

func (u *Users) list(ctx context.Context, kind string, o ListOptions, add func(*record),
) (next string, err error) {
	t, err := u.open(ctx)
	if err != nil || len(o.Prefix) > maxName {
		return "", err
	}
	left := min(cmp.Or(max(o.Limit, 0), 100), 1000)
	scanned := 0
	search := strings.ToLower(o.Search)
	last := ""
	err = scan(ctx, t, kind+o.Prefix, kind+o.After, func(r *record) error {
		matches := strings.Contains(strings.ToLower(r.name()), search) &&
			(o.Group == "" || r.isMemberOf(o.Group)) && (o.Tenant == "" || r.tenant == o.Tenant)
		scanned++
		if matches && left == 0 || scanned > maxScanned {
			next = last
			return errStop
		}
		last = r.name()
		if matches {
			left--
			add(r)
		}
		return nil
	})
	return next, err
}

// Create adds a user. If password is empty, it generates one and returns it. That is the only time
// at which the password is known.
func (u *Users) Create(ctx context.Context, user User, password string,
) (created User, generated string, err error) {
	hash, generated, err := u.hashOrGenerate(ctx, password)
	if err != nil {
		return User{}, "", err
	}
	r, err := u.change(ctx, "create", userPrefix+user.Name, 0, func(r *record) {
		r.setUser(&user)
		r.hash = hash
	})
	if err != nil {
		return User{}, "", err
	}
	return r.user(), generated, nil
}

// Update replaces everything about a user except its password, if it still has user.Version. That
// may be [shoal.AnyVersion].
func (u *Users) Update(ctx context.Context, user User) (User, error) {
	if user.Version == 0 {
		return User{}, errNoVersion
	}
	r, err := u.change(ctx, "update", userPrefix+user.Name, user.Version, func(r *record) {
		r.setUser(&user)
	})
	if err != nil {
		return User{}, err
	}
	return r.user(), nil
}

// SetPassword gives a user another password, as [Users.Create] does, and disconnects its clients.
// version may be [shoal.AnyVersion].
func (u *Users) SetPassword(ctx context.Context, name string, version uint64, password string,
) (changed User, generated string, err error) {
	if version == 0 {
		return User{}, "", errNoVersion
	}
	hash, generated, err := u.hashOrGenerate(ctx, password)
	if err != nil {
		return User{}, "", err
	}
	r, err := u.change(ctx, "password", userPrefix+name, version, func(r *record) { r.hash = hash })
	if err != nil {
		return User{}, "", err
	}
	return r.user(), generated, nil
}

// Delete deletes a user, and disconnects its clients. version may be [shoal.AnyVersion].
func (u *Users) Delete(ctx context.Context, name string, version uint64) error {
	return u.remove(ctx, userPrefix+name, version)
}

var errNoVersion = invalidf("the version is missing; give the one that you have read")

func (u *Users) remove(ctx context.Context, key string, version uint64) error {
	if version == 0 {
		return errNoVersion
	}
	_, err := u.change(ctx, "delete", key, version, func(r *record) { r.exists = false })
	return err
}

// change edits a record and stores it, if it has the given version. 0 creates it.
func (u *Users) change(ctx context.Context, what, key string, version uint64, edit func(*record),
) (*record, error) {
	t, err := u.open(ctx)
	if err != nil {
		return nil, err
	}
	read := readerOf(t)
	for ctx.Err() == nil {
		r, err := read(ctx, key)
		if err == nil {
			err = r.checkVersion(version)
		}
		if err != nil {
			return nil, err
		}
		r.exists = true
		edit(r)
		if r.exists {
			if err := r.check(ctx, read); err != nil {
				return nil, err
			}
		}
		r.version, err = t.Put(ctx, shoal.Record{Key: key, Value: r.encode(), Version: r.version})
		if err == nil {
			u.logChange(ctx, what, "of", r.String())
		}
		// After a conflict, the next read shows whether the other change concerns the caller.
		if !errors.Is(err, shoal.ErrConflict) {
			return r, err
		}
	}
	return nil, context.Cause(ctx)
}

func (r *record) checkVersion(version uint64) error {
	switch isPolicy := r.key == policyKey; {
	case version == 0 && r.exists && !isPolicy:
		return failf(fs.ErrExist, "%s exists already", r)
	case version != 0 && !r.exists && !isPolicy:
		return failf(fs.ErrNotExist, "%s does not exist", r)
	case r.exists && version != r.version && version != shoal.AnyVersion:
		return failf(shoal.ErrConflict, "somebody else has changed %s in the meantime; "+
			"look at it again, and repeat your change", r)
	}
	return nil
}
