package access

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
)

// Credentials are what the engine knows about a client that is to be authenticated.
type Credentials struct {
	Connect    *packets.Connect
	ClientID   string // as the client sent it; Connect may have the assigned one by now
	RemoteAddr net.Addr
	Listener   string
	TLS        *tls.ConnectionState // nil without TLS
	Principal  *Principal           // nil unless this is a re-authentication
	Location   listen.Location
	Request    *http.Request // see listen.RequestOf
}

// Principal has the parts of a shoal.Principal that the engine acts on.
type Principal struct {
	Name       string
	Expires    time.Time
	ClientID   string
	Tenant     string
	MountPoint string
	Limits     *limits.Client
	Realm      *Realm // may be nil
	IsFindable bool   // see Login
	IsVerified bool   // see User
	Standing   Standing
	// Public is the shoal.Principal, for hooks. It is nil if only the name is known.
	Public any
}

// Funcs has the functions with which the engine calls the Authenticator of the program.
type Funcs struct {
	// Authenticate returns the principal of a client, or an error to refuse it. If it is nil,
	// anybody may connect.
	Authenticate func(context.Context, Credentials) (*Principal, error)
	// Authorize is nil if everything is allowed, and Review if clients are not checked again.
	Authorize func(context.Context, Request) error
	Review    func(context.Context, *Principal) error
	// Authorizer is the shoal.Authorizer behind Authorize, for GroupStateIn.
	Authorizer any
	// AllowsAll, which may be nil, reports whether Authorize allows everything, so that the engine
	// need not ask. Once AllowsAll has returned false, it must never return true again.
	AllowsAll func() bool
	// FindPrincipal is nil if the Authenticator is no shoal.PrincipalFinder.
	FindPrincipal func(_ context.Context, clientID string, named *Principal) (*Principal, error)
	// UserExists is nil if the Authenticator is no shoal.UserChecker.
	UserExists func(_ context.Context, name string) (bool, error)
	// RealmOf returns the Realm of a Principal that has only the name of that. It may be nil.
	RealmOf func(named *Principal) *Realm
	// Links are those of the sources of users that can be found without a login.
	Links []*Link
	// Begin starts an enhanced authentication (section 4.12) with one of Methods.
	Begin   func(_ context.Context, _ Credentials, method string) (Exchange, error)
	Methods []string
}

// Exchange is one enhanced authentication. Each call takes the client's Authentication Data
// and returns that of the server. The exchange has succeeded when it returns a Principal.
type Exchange func(ctx context.Context, data []byte) (response []byte, _ *Principal, _ error)

// Action is the kind of access that a client asks for: publish or subscribe. See shoal.Action.
type Action byte

// The values of Action, which are those of package shoal.
const (
	ActionPublish Action = iota + 1
	ActionSubscribe
)

// Request describes what a client wants to do, for Funcs.Authorize. See shoal.AccessRequest.
type Request struct {
	ClientID  string
	Principal *Principal
	Action    Action
	Topic     string
	QoS       packets.QoS
	Retain    bool
	Group     string
	Will      bool
	// Restriction receives the topics to which the Authorizer restricts a subscription. If it is
	// nil, the Authorizer must allow all topics of the subscription, or refuse it.
	Restriction *Restriction
}
