package access

import (
	"context"
	"strings"
)

// Realm is a shoal.Realm.
type Realm struct {
	Name       string
	UserExists func(ctx context.Context, name string) (bool, error)
	Inherits   bool
	AnySession bool
}

// Sessions and wills store a Principal with a realm as realmMark, the realm, U+0000 and the name.
// The mark is not UTF-8, so no name that was stored without a realm begins with it.
const realmMark = "\x00\xffrealm "

// noRealm is the realm of a Principal without one. It is never changed.
var noRealm Realm

// RealmOrNone returns the Realm, or one without a name if p has none.
func (p *Principal) RealmOrNone() *Realm {
	if p.Realm == nil {
		return &noRealm
	}
	return p.Realm
}

// StoredName returns what a session or a will stores of a Principal.
func (p *Principal) StoredName() string {
	if realm := p.RealmOrNone().Name; realm != "" || strings.HasPrefix(p.Name, realmMark) {
		return realmMark + realm + "\x00" + p.Name
	}
	return p.Name
}

// StoredPrincipal is the reverse of StoredName.
func StoredPrincipal(stored string) *Principal {
	rest, marked := strings.CutPrefix(stored, realmMark)
	if !marked {
		return &Principal{Name: stored}
	}
	realm, name, _ := strings.Cut(rest, "\x00")
	return &Principal{Name: name, Realm: &Realm{Name: realm}}
}

// Standing is what the server knows of a client that no source of users has verified. It is the
// zero value for all other clients.
type Standing struct {
	IsAnonymous bool
	// IsGuest says that the client's listener also has users, and the client has not logged in.
	IsGuest bool
	// Owner is the StoredName under which the client owns its sessions in a Realm with AnySession.
	// Clients with different owners cannot use each other's sessions. It may be empty.
	Owner string
}

// IsLogin reports whether the Principal is a user whom the Authenticator has verified.
func (p *Principal) IsLogin() bool { return p.Name != "" && !p.Standing.IsAnonymous }

// User returns the name that the messages of the Principal keep. It is "" if the client has only
// claimed its name, since anybody could claim it.
func (p *Principal) User() string {
	if p == nil || !p.IsVerified {
		return ""
	}
	return p.Name
}

// IsUnverified reports whether the Data of a Principal says that its client was admitted without a
// check of its name.
func IsUnverified(data any) bool {
	login, ok := data.(interface{ IsUnverified() bool })
	return ok && login.IsUnverified()
}

type forUsersKey struct{}

// ForUsers returns a context with which PublishBatch keeps the users of its messages. It is for
// messages that clients have published earlier.
func ForUsers(ctx context.Context) context.Context {
	return context.WithValue(ctx, forUsersKey{}, true)
}

// IsForUsers reports whether ctx comes from ForUsers.
func IsForUsers(ctx context.Context) bool { return ctx.Value(forUsersKey{}) != nil }

// isNamed reports whether an entry of shoal.WithTenantBridges means this Principal.
func (p *Principal) isNamed(entry string) bool {
	realm, name, hasRealm := strings.Cut(entry, ":")
	if !hasRealm {
		realm, name = "", entry
	}
	own := p.RealmOrNone()
	return name == p.Name && (realm == own.Name || realm == "" && own.Inherits)
}
