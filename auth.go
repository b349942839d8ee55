package shoal

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// Authenticator decides who may connect. A broker has exactly one. The subpackages of auth provide
// implementations; [WithAnonymous] accepts everyone.
//
// Authenticate returns the [Principal] of a client, or an error to refuse it. An [*Error]
// chooses the reason code of the CONNACK. [ErrTryAgain] and network and I/O errors become Server
// unavailable (0x88), and any other error Not authorized (0x87).
// Authenticate is called on the goroutine of the connection and may block until ctx ends. A
// panic refuses only that client.
//
// An Authenticator can also implement [Authorizer], [Reviewer], [UserChecker], [PrincipalFinder]
// and [EnhancedAuthenticator]. [New] checks which of them it implements.
type Authenticator interface {
	Authenticate(ctx context.Context, c *Credentials) (*Principal, error)
}

// Credentials is what a client has sent in its CONNECT, with the properties of its connection.
type Credentials struct {
	ClientID       string // as the client sent it; if empty, the broker assigns one
	UserName       string
	Password       []byte
	HasUserName    bool
	HasPassword    bool
	Version        packets.Version
	CleanStart     bool
	RemoteAddr     net.Addr
	Listener       string               // the URL or the name of the listener
	TLS            *tls.ConnectionState // nil without TLS; its PeerCertificates are the client's
	UserProperties []packets.UserProperty
	// Local reports that the client has connected from a loopback address, through a Unix socket or
	// through [Broker.Dial]. A web page from another site is not local, unless
	// [WithWebSocketOrigins] lists it. Nor is a client for which an HTTP proxy has added a header
	// such as X-Forwarded-For.
	Local bool
	// Request is the HTTP request that [Broker.WebSocketHandler] has upgraded, with its cookies and
	// with the context that your middleware has given it. It must not be changed. It is nil for all
	// other clients, including those of a ws or wss listener.
	Request *http.Request
	// Principal is the result of the previous authentication in a re-authentication, and nil in
	// a CONNECT.
	Principal *Principal
}

// Principal describes an authenticated client. It must not be changed after Authenticate has
// returned it.
type Principal struct {
	// Name identifies the principal in access rules, bans and limits. Usually it is the user
	// name.
	Name string
	// Data is for the Authenticator's own use, for example in its Authorize method.
	Data any
	// Expires is the time at which the authentication ends, such as the expiry time of a token. The
	// broker then closes the connection with Maximum connect time (0xA0), unless the client has
	// re-authenticated and received a later time. The zero value means that the authentication does
	// not expire.
	Expires time.Time
	// ClientID replaces the ClientID that the client has sent, if it is not empty. For example,
	// it can come from the client's certificate. It is ignored in a re-authentication.
	ClientID string
	// Tenant isolates the client from the clients of other tenants and from those without a tenant.
	// Each tenant has separate topics, ClientIDs, shared groups and messages, even if the names are
	// the same. It must pass [CheckTenant], or the client is refused. See the section Tenants of
	// the package documentation.
	Tenant string
	// MountPoint is a prefix for all topics of the client, if it is not empty. With "acme" or
	// "acme/", a message that the client publishes to "a" is published to "acme/a". The client
	// does not see the prefix, and has no access to other topics. See the section Mount points of
	// the package documentation.
	MountPoint string
	// Limits replaces limits of the broker for this client. The limits of the broker apply
	// where Limits, or one of its fields, is not set.
	Limits *ClientLimits
	// Attributes is further information about the client, for hooks.
	Attributes map[string]string
	// Groups are the groups of the user, for hooks. The broker does not use them.
	Groups []string
	// Realm identifies which of several independent sets of users the principal belongs to. It may
	// be nil.
	Realm *Realm
}

// Realm is a set of users with its own namespace. A client cannot resume or end the session of a
// principal of another realm, even with the same Name. Bans, limits and lists use only the Name and
// ignore the realm. The principals of a realm can share one Realm, which must not be changed.
type Realm struct {
	// Name is stored with sessions and wills. It must not contain U+0000. The empty name is the
	// realm of principals without one.
	Name string
	// UserExists replaces the [UserChecker] for this realm. If it is nil, no user of the realm
	// counts as deleted.
	UserExists func(ctx context.Context, name string) (bool, error)
	// Inherits also gives each user the sessions that were created under its name without a realm.
	Inherits bool
	// AnySession is [WithSessionsOfAnyPrincipal] for the clients of this realm: they may take any
	// session, and the sessions that they create belong to nobody.
	AnySession bool
}

// CheckMountPoint returns an error if [Principal].MountPoint cannot have the given value. A mount
// point must be a valid TopicName that does not start with "$". A slash at its end is optional.
func CheckMountPoint(mount string) error {
	return naming.CheckMountPoint(mount)
}

// CheckTenant returns an error unless name is a valid tenant name. A name is 1 to 64 bytes long and
// starts with a letter or a digit. The rest may contain letters, digits, inner spaces and the
// characters - _ . : @
func CheckTenant(name string) error { return naming.CheckTenant(name) }

// TenantPrefix returns what the broker puts in front of the ClientIDs and the topics of a tenant,
// such as "$shoal/tenant/acme/". It is empty for "". Pass "+" to get the prefix of a filter that
// matches all tenants.
func TenantPrefix(tenant string) string { return naming.TenantPrefix(tenant) }

// SplitTenant returns the tenant of a ClientID or a topic, and the name that its clients use.
// Without a [TenantPrefix], tenant is empty and own is name.
func SplitTenant(name string) (tenant, own string) { return naming.SplitTenant(name) }

// WithTenantBridges lets the clients of these users publish and subscribe in all tenants, by the
// full names of the topics; see [TenantPrefix]. It is for the bridge of another broker that
// forwards the messages of all its tenants over one connection.
//
// A user is the Name of an authenticated [Principal] that has neither a Tenant nor a MountPoint.
// Write "realm:name" for a user of a [Realm], so that the same name in another realm gets no
// access, and ":name" if the name itself has a colon. A realm with Inherits needs no prefix.
//
// The [Authorizer] still decides, and sees the full names. The rate limits of the tenants do not
// apply to these clients, because one tenant would then slow down all others on the connection.
func WithTenantBridges(users ...string) Option {
	return func(c *config) { c.compat.TenantBridges = append(c.compat.TenantBridges, users...) }
}

// WithSessionsOfAnyPrincipal allows a client to resume or discard a session that another principal
// has created with the same ClientID. By default the broker refuses such a client with Not
// authorized (0x87), even if it becomes the other principal through re-authentication. With
// [WithAnonymous] there is no such check, because there are no principals.
func WithSessionsOfAnyPrincipal() Option { return func(c *config) { c.anyPrincipal = true } }

// UserChecker reports whether a user still exists. It is an optional interface of an
// [Authenticator].
//
// The broker calls UserExists when an authenticated client has the ClientID of a session that
// another principal has created, with the Name of that principal. If the result is false without an
// error, the broker ends the session, and the client gets a new one. So a device that is
// provisioned again can keep its ClientID. In all other cases the client is refused. The broker
// also drops the stored wills and the delayed messages of a user who does not exist.
//
// A disabled user still counts as existing. An implementation that cannot know returns
// [errors.ErrUnsupported]. UserExists is called on the goroutine of the connection and may block
// until ctx ends.
type UserChecker interface {
	UserExists(ctx context.Context, name string) (bool, error)
}

// PrincipalFinder looks up the [Principal] of a user who is not logging in. It is an optional
// interface of an [Authenticator] that is also an [Authorizer].
//
// The broker checks the subscriptions of offline clients too, so that they do not collect messages
// that they may not read. It calls FindPrincipal if such a client has not connected since a restart
// or a failover, if the [Reviewer] refuses its last login, or if its user is from a file or is
// built in. It also calls it for a will after a restart or a failover, and for a delayed message
// that is due. The argument named has only a Name, a Tenant, and the name of its Realm. The result
// must have everything that Authorize needs.
//
// After [ErrTryAgain] the broker asks again later. Any other error means that the user's
// permissions are unknown. The broker then does what it does without a PrincipalFinder: it suspends
// no further subscription of the client, and calls Authorize with named for those that are
// suspended already.
type PrincipalFinder interface {
	FindPrincipal(ctx context.Context, named *Principal) (*Principal, error)
}

// WithSessionsOfDeletedUsers keeps the session of a deleted user until it expires, and refuses
// other users with its ClientID for that long. The broker then does not call a [UserChecker].
func WithSessionsOfDeletedUsers() Option {
	return func(c *config) { c.compat.KeepSessionsOfDeletedUsers = true }
}

// WithEndOfDeniedSubscriptions ends a subscription that the [Authorizer] no longer allows, instead
// of suspending it. MQTT cannot tell the client, which gets nothing until it subscribes again.
func WithEndOfDeniedSubscriptions() Option {
	return func(c *config) { c.compat.EndDeniedSubscriptions = true }
}

// WithReadOnlySys forbids clients to publish to any topic below $SYS. By default the [Authorizer]
// decides about $SYS/broker/connection/+/state, where a bridge of mosquitto reports whether it is
// connected.
func WithReadOnlySys() Option { return func(c *config) { c.compat.ReadOnlySys = true } }

// Action is the kind of access that an [AccessRequest] is about.
type Action byte

// The kinds of access.
const (
	ActionPublish Action = iota + 1
	ActionSubscribe
)

// String returns "publish" or "subscribe".
func (a Action) String() string {
	if a == ActionPublish {
		return "publish"
	}
	return "subscribe"
}

// AccessRequest describes what a client wants to do, for an [Authorizer]. ClientID and Topic have
// no [TenantPrefix], so the same rules work in each tenant; Principal has the Tenant.
type AccessRequest struct {
	ClientID string
	// Principal is that of the client. If the request is about the will of a client whose node has
	// failed, Principal may have only a Name, a Tenant, and the name of its Realm. The same holds
	// for a suspended subscription of an offline client; see [PrincipalFinder].
	Principal *Principal
	Action    Action
	// Topic is the TopicName of a PUBLISH, even if the client used a topic alias, or the
	// TopicFilter of a SUBSCRIBE, without the prefix "$share/group/" of a shared subscription.
	Topic  string
	QoS    packets.QoS
	Retain bool   // for ActionPublish
	Group  string // ShareName of a shared subscription, for ActionSubscribe
	Will   bool   // the request is about the client's will

	restriction *access.Restriction
	prefix      string // that was removed from Topic
}

// TopicRule allows or denies reading the topics that match a filter; see [AccessRequest.Restrict].
type TopicRule struct {
	Filter string // a TopicFilter, or "" for all topics, also those that begin with "$"
	Allow  bool
}

// Restrict lets an [Authorizer] accept a subscription for only some of its topics. If Authorize
// calls it and then returns nil, the client gets a message only if the first of the rules that
// matches the message's topic allows it. This includes retained messages. A shared subscription
// gives the message to another member. If several Authorizers restrict the same request, or copies
// of it, all of them must allow a topic.
//
// Restrict returns false, and has no effect, if r is not a request of the broker for a
// subscription. The Authorizer must then allow all topics of the request, or refuse it. Restrict
// must be called before Authorize returns, and again for each request.
func (r *AccessRequest) Restrict(rules []TopicRule) bool {
	if r.restriction == nil {
		return false
	}
	own := make([]access.Rule, len(rules))
	for i, rule := range rules {
		own[i] = access.Rule(rule)
	}
	r.restriction.Add(r.prefix, r.Topic, own)
	return true
}

// AdmitToGroup lets the client of a request join a shared group that is closed. An [Authorizer]
// calls it with the context of Authorize, and then returns nil. A group is closed while the
// application or a bridge is a member, because any other member would take a share of their
// messages.
func AdmitToGroup(ctx context.Context) { access.GroupJoining.Admit(ctx) }

// Authorizer decides what a client may publish and subscribe to. It is an optional interface of
// an [Authenticator].
//
// Authorize returns nil to allow a request. An [*Error] refuses it with a reason code; any
// other error becomes Not authorized (0x87). Authorize is called on the goroutine of the
// connection and may block until ctx ends.
//
// The broker caches the decisions for each connection and topic. They expire after a minute, and
// when [Broker.InvalidateAuthorization] is called. Then Authorize is called again: for the next
// PUBLISH to a topic, and for the client's subscriptions before the next message is sent to the
// client. The broker suspends subscriptions that are now refused. They deliver nothing until a
// later call allows them again, and the broker repeats that call at least once a minute.
//
// A message stays in the queue when its subscription ends. If the decision about that subscription
// has expired before the message is sent, Authorize is asked about a subscription to the message's
// TopicName, or to the filter of its shared group.
//
// [ErrTryAgain], or an equivalent error such as a network or I/O error, means that no decision is
// possible at the moment. The broker denies nothing and loses no acknowledged message:
//
//   - An expired decision about a PUBLISH stays in force for up to an hour, including when
//     Authorize takes longer than five seconds. The broker keeps the decisions for the topics of a
//     client's last minute of publishing, and for about 300 others. Without a cached decision, a
//     PUBLISH of QoS 1 or 2 is held until Authorize decides, and its client stays connected. A QoS
//     0 message is dropped.
//   - Subscriptions stay as they are until Authorize decides, including when it takes over a
//     second.
//   - InvalidateAuthorization discards these cached decisions, so messages from and to the client
//     wait.
//   - A client that resumes its session is refused with Server unavailable.
type Authorizer interface {
	Authorize(ctx context.Context, r *AccessRequest) error
}

// Reviewer decides whether connected clients may stay connected. It is an optional interface of
// an [Authenticator]. Without one, a login is valid until it expires, or until [Broker.Revoke].
//
// Each node calls Review about once a minute for each connected client, with the [Principal] that
// Authenticate returned. It reviews at most 1,000 clients a second, with up to 64 concurrent calls.
// It also calls Review after [Broker.InvalidateAuthorization], and before it publishes a will with
// a delay.
//
// If Review returns an error, the broker closes the connection and does not publish the will; the
// session remains. An [*Error] chooses the reason code and the Reason String of the DISCONNECT; any
// other error becomes Not authorized (0x87). After [ErrTryAgain] the client stays connected, and
// the broker asks again, after a pause that grows from a second to a minute.
type Reviewer interface {
	Review(ctx context.Context, p *Principal) error
}

// InvalidateAuthorization makes changes of permissions effective at once, in the whole cluster.
// Each node discards the cached decisions of its [Authorizer] and the cached answers of the
// packages below auth, and checks all its clients again:
//
//   - If there is a [Reviewer], the broker closes the connections of clients that it refuses.
//   - If the Authorizer refuses an existing subscription, the broker suspends it until it is
//     allowed again. Messages that are queued for it go to other members of its shared group, or
//     are dropped with the reason not_authorized. For an offline client, they stay until it
//     returns.
//   - Without a [PrincipalFinder], the broker cannot check an offline client whose login is no
//     longer valid, or that has not connected since a restart or a failover. Such a client collects
//     the messages of all subscriptions that were not suspended before. When it returns, it gets
//     only the messages that it may read.
//
// The method returns before these checks are complete, and an Authorizer may call it. Even so, no
// client publishes or receives a message based on the old decisions. The method waits up to a
// second for a node that does not answer, and then keeps notifying that node in the background. It
// also works while this node is not serving.
func (b *Broker) InvalidateAuthorization() {
	partsOf(b).engine.Access().Invalidate()
	partsOf(b).engine.Access().Sources().TellOthers()
}

// invalidationRequest is the name of the request with which a node passes that call on.
const invalidationRequest = "invalidate-authorization"

// Revoke ends the logins of a user on all nodes. Call it after you have deleted the user, or
// changed its password or token. user is the Name of a [Principal], in all tenants unless it starts
// with a [TenantPrefix].
//
// When Revoke returns nil, the user's clients are disconnected with Not authorized (0x87), its
// wills and delayed messages are cancelled, and no node has a cached answer about it. Its sessions
// stay, and the [Authenticator] decides whether its clients may connect again. To keep them out
// regardless of the Authenticator, use [Broker.Ban].
//
// Revoke waits up to 15 seconds for a node that does not answer, and then returns an
// [*UnansweredError]. The other nodes have acted, and the call can be repeated.
func (b *Broker) Revoke(ctx context.Context, user string) error {
	return inspectError(partsOf(b).inspector.Revoke(ctx, user))
}

// EnhancedAuthenticator authenticates MQTT 5 clients with AUTH packets (section 4.12), for
// example by a challenge and a response. It is an optional interface of an [Authenticator].
// Package auth/scram has an implementation.
//
// The broker uses it for each client whose CONNECT has an Authentication Method, and does not
// call Authenticate for that client.
type EnhancedAuthenticator interface {
	// AuthenticationMethods returns the names of the supported Authentication Methods. New
	// calls it once. Clients that use another method are refused with Bad authentication method
	// (0x8C).
	AuthenticationMethods() []string
	// BeginAuthentication starts an exchange with a client that uses one of the methods. It may
	// keep c until the exchange has ended. ctx ends with the exchange.
	//
	// In a re-authentication (section 4.12.1), c is what the client sent in its CONNECT, with
	// Principal set. The new Principal must have the same Name, unless there is
	// [WithSessionsOfAnyPrincipal].
	//
	// BeginAuthentication and Step are called on the goroutine of the connection. Their errors
	// have the same meaning as those of Authenticate.
	BeginAuthentication(ctx context.Context, c *Credentials, method string) (AuthenticationExchange,
		error)
}

// AuthenticationExchange is one authentication of one client. It must be complete within
// Limits.ConnectTimeout.
type AuthenticationExchange interface {
	// Step receives the Authentication Data of a CONNECT or an AUTH packet, or nil if the
	// packet has none, and returns the response. It may keep data.
	//
	// An error ends the exchange. An *Error chooses the reason code of the CONNACK or, in a
	// re-authentication, of the DISCONNECT; any other error becomes Not authorized (0x87). Step
	// is not called again after an error, or after a step with Done.
	Step(ctx context.Context, data []byte) (AuthenticationStep, error)
}

// AuthenticationStep is the response of an [AuthenticationExchange] to the client.
type AuthenticationStep struct {
	// Data is the Authentication Data for the client, or nil for none. The broker sends it in
	// an AUTH packet. If Done is set, it sends it in the CONNACK, or in the AUTH packet that
	// completes a re-authentication.
	Data []byte
	// Done ends the exchange successfully. Principal then describes the client; if it is nil,
	// the client gets a Principal with its User Name.
	Done      bool
	Principal *Principal
}

// anonymous is an Authenticator that allows everyone.
type anonymous struct{}

// nameless is the Principal of all anonymous clients without a User Name, which saves memory for
// each of them.
var nameless = new(Principal)

func (anonymous) Authenticate(_ context.Context, c *Credentials) (*Principal, error) {
	if c.UserName == "" {
		return nameless, nil
	}
	return &Principal{Name: c.UserName}, nil
}
