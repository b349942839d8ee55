package source

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
)

// Source looks up users and their rules. Its methods are called concurrently, and must return
// when ctx ends.
type Source interface {
	// User returns the user for a client that wants to connect. The error ErrUnknownUser means
	// that there is no such user, ErrRefused that the source refuses the client, and
	// ErrMalformed that the stored data is invalid. All other errors but ErrRejected count as
	// failures of the source.
	User(ctx context.Context, q *Query) (*User, error)
	// Rules returns the rules for a client. They may depend only on Subject.Name, so they are the
	// same in all tenants. A nil List means that there are no rules. If Rules returns both a List
	// and an error, the List is used, and the error is logged; see acl.Compile.
	Rules(ctx context.Context, s *Subject) (*acl.List, error)
}

// Judge is a [Source] that decides about each topic itself. Its method Rules is not called.
type Judge interface {
	Source
	// Judge decides about a request. The answer is cached for the same tenant, client, action,
	// topic, QoS and RETAIN. For a shared group that Config.Everybody names, r.Topic is the whole
	// filter, such as "$share/workers/jobs/#", and only acl.Allowed lets the client join.
	Judge(ctx context.Context, s *Subject, r *shoal.AccessRequest) (acl.Decision, error)
}

// Keyed is a [Source] whose users depend on more than the client's name and password. The cache
// uses it.
type Keyed interface {
	Source
	// Key returns a string with the other values on which the result of User depends.
	Key(q *Query) string
}

// Reviewer is a [Source] that verifies clients itself, and can check later, without the
// password, whether a connected client may stay. For users with a Hash, the method User is
// called again instead.
type Reviewer interface {
	Source
	// Review returns the current data of a user that the method User has returned as Verified,
	// or an error as User does.
	Review(ctx context.Context, u *User) (*User, error)
}

var (
	// ErrUnknownUser means that the [Source] does not have the user.
	ErrUnknownUser = errors.New("source: unknown user")
	// ErrRefused means that a [Source] that verifies passwords itself has refused the client.
	ErrRefused = errors.New("source: wrong password")
	// ErrDenied is in the error of Authenticator.Authorize if a rule denies the request, followed
	// by that rule. A [Judge] with Config.Local may return such an error with acl.Denied.
	ErrDenied = errors.New("denied by the rule")
	// ErrMalformed means that the stored data of a user is invalid. The user is refused, and
	// the reason is logged. It does not count as a failure of the source.
	ErrMalformed = errors.New("source: malformed user")
	// ErrRejected means that the [Source] works, but has no answer to this query, for example
	// because of the length or the characters of what the client has sent. All methods of a Source
	// may return it. The result for the login or request is Server unavailable (0x88), whatever
	// Config.WhenDown says. It is not cached, and does not count as a failure of the source.
	ErrRejected = errors.New("source: query rejected")
)

// Query is a query for a user.
type Query struct {
	// Name is the user name or the ClientID, as Config.Login says. It is not empty, unless
	// Config.NoPassword is set.
	Name        string
	Credentials *shoal.Credentials
}

// User is a user in a [Source].
type User struct {
	// Name is the name of the Principal. Default: the name in the query.
	Name string
	// Hash is the password hash in the format of Config.Passwords. Salt is the salt, if it is
	// stored separately.
	Hash, Salt string
	// Described says that Hash is in a format of password.Parse, whatever Config.Passwords is.
	Described bool
	// Verified says that the Source has authenticated the client itself. Hash is then ignored.
	// Either Hash or Verified is required.
	Verified bool
	// Disabled refuses the user.
	Disabled bool
	// Superuser allows the user to do everything, without rules.
	Superuser bool
	// Attributes is information about the user for rules with %{name}, and for hooks (see
	// UserOf).
	Attributes map[string]string
	// Groups become those of the Principal.
	Groups []string
	// Rules has the rules of the client if HasRules is set. They apply until the client
	// connects again, and Source.Rules is not called.
	Rules    *acl.List
	HasRules bool
	// Expires is the time at which the broker closes the connection. The zero value means
	// never.
	Expires time.Time
	// ClientID replaces the ClientID of the client, if it is not empty.
	ClientID string
	// Tenant is that of the Principal, if it is not empty.
	Tenant string
	// MountPoint is the prefix of all topics of the client, if it is not empty.
	MountPoint string
	// Limits replaces limits of the broker for this client, if it is not nil.
	Limits *shoal.ClientLimits
	// Networks are those from which the user may connect, if there are any. From elsewhere, and
	// without an IP address, its clients are refused as if their password were wrong.
	Networks []netip.Prefix
	// Data is for the Source's own use in Review.
	Data any
}

// Subject is the client in a query for rules.
type Subject struct {
	// Name is the name for the lookup: that of the Principal or the ClientID, as Config.ACL
	// says.
	Name     string
	UserName string // the name of the principal
	ClientID string
	// User is the user as of the login. It is nil for the will of a client whose node was lost.
	// With Config.Local, Source.Rules may then set it, so that Superuser and Attributes apply.
	User *User
}

// UserOf returns the [User] of a connected client's Principal, or nil if this package has not
// authenticated the client. It also finds the User if Data has a method Unwrap()
// *shoal.Principal. For auth.All and auth.First, pass it the results of auth.Principals.
func UserOf(p *shoal.Principal) *User {
	for p != nil {
		w, ok := p.Data.(interface{ Unwrap() *shoal.Principal })
		if !ok {
			break
		}
		p = w.Unwrap()
	}
	if l := loginOf(p); l != nil {
		return l.known.Load().user
	}
	return nil
}

func loginOf(p *shoal.Principal) *login {
	if p == nil {
		return nil
	}
	l, _ := p.Data.(*login)
	return l
}
