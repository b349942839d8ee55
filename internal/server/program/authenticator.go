package program

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/scram"
	"github.com/shoalmq/shoal/auth/source"
	brokeraccess "github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/packets"
)

// authenticator is the Authenticator of the program. It passes each client to the sources of its
// listener, and later asks only the source that has accepted the client.
type authenticator struct {
	now     atomic.Pointer[access]
	limiter *password.Limiter
	// restricts is set for good once there have been users or access rules; see AllowsAllTopics.
	restricts atomic.Bool
	urls      sync.Map // the URLs of the listeners that the broker knows by their socket

	mu      sync.Mutex
	retired source.Stats // of the sources that a reload has replaced
}

var _ interface {
	shoal.Authenticator
	shoal.Authorizer
	shoal.Reviewer
	shoal.EnhancedAuthenticator
} = (*authenticator)(nil)

// socket identifies a listener that the program has opened itself. QUIC may have the same address
// as TCP.
type socket struct {
	address string
	udp     bool
}

// admission is the Data of a Principal.
type admission struct {
	origin    *config.Named // see userSource.origin
	url       string        // of the listener
	tenant    string        // of the listener
	mount     string        // of the listener
	isLocal   bool          // see isLocal
	principal *shoal.Principal
	standing  standing
}

// Unwrap returns the Principal that the source has returned.
func (a *admission) Unwrap() *shoal.Principal { return a.principal }

// IsFindable implements access.Login. FindPrincipal does not know what a listener has added.
func (a *admission) IsFindable(*shoal.Principal) bool {
	return a.tenant == "" && a.mount == "" && brokeraccess.IsFindable(a.principal, a.principal.Data)
}

// IsUnverified tells the broker whether the source has accepted the client without a check.
func (a *admission) IsUnverified() bool { return brokeraccess.IsUnverified(a.principal.Data) }

func newAuthenticator(l *config.Loaded, sockets systemdSockets, log *slog.Logger,
) (*authenticator, error) {
	au := &authenticator{limiter: password.NewLimiter(0)}
	a, err := newAccess(l, sockets, nil, au.limiter, log)
	if err == nil {
		au.enforce(a)
	}
	return au, err
}

// enforce puts a in force. The broker must ask for permissions before a client with rules can
// connect.
func (au *authenticator) enforce(a *access) {
	if !a.allowsAllTopics() {
		au.restricts.Store(true)
	}
	au.now.Store(a)
}

// AllowsAllTopics tells the broker that it need not call Authorize yet, which saves time for each
// message and memory for each client.
func (au *authenticator) AllowsAllTopics() bool { return !au.restricts.Load() }

// start lets the sources follow the changes that other nodes make.
func (au *authenticator) start(ctx context.Context) {
	for _, s := range au.now.Load().sources {
		s.start(ctx)
	}
}

func (au *authenticator) close() error { return au.now.Load().closeExcept(nil) }

// replace puts next in force, and returns the keys of what has changed.
func (au *authenticator) replace(ctx context.Context, b *shoal.Broker, next *access, all []place,
) (changed []string, err error) {
	old := au.now.Load()
	next.attach(b)
	for _, s := range next.except(old) {
		s.start(ctx)
	}
	au.mu.Lock()
	au.enforce(next)
	for _, s := range old.except(next) {
		s.addStats(&au.retired)
	}
	au.mu.Unlock()
	for _, s := range slices.Concat(old.except(next), next.except(old)) {
		changed = append(changed, "sources."+s.Name)
	}
	for _, p := range all {
		if was, ok := old.entries[p.url]; ok && !reflect.DeepEqual(was, p.entry) {
			changed = append(changed, p.key)
		}
	}
	return changed, old.closeExcept(next)
}

// stats returns the sum of the statistics of all sources.
func (au *authenticator) stats() source.Stats {
	au.mu.Lock()
	defer au.mu.Unlock()
	sum := au.retired
	for _, s := range au.now.Load().sources {
		s.addStats(&sum)
	}
	return sum
}

// opened tells the authenticator the URL of a listener that the program has opened itself.
func (au *authenticator) opened(addr net.Addr, url string) {
	au.urls.Store(socket{addr.String(), addr.Network() == "udp"}, url)
}

// urlOf returns the URL of a client's listener.
func (au *authenticator) urlOf(c *shoal.Credentials) string {
	udp := c.RemoteAddr != nil && c.RemoteAddr.Network() == "udp"
	known, _ := au.urls.Load(socket{c.Listener, udp})
	if url, ok := known.(string); ok {
		return url
	}
	return c.Listener
}

func refusal(reason string) error {
	return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: reason}
}

// Authenticate implements shoal.Authenticator. If no source accepts the client, the error is that
// of the last one, unless one could not answer: the client may then be accepted later.
func (au *authenticator) Authenticate(ctx context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	a := au.now.Load()
	url := au.urlOf(c)
	if a.entries[url].IsLocalOnly && !isLocal(c) {
		return nil, errNotLocal
	}
	refused := errListenerRemoved
	for i, name := range a.entries[url].Sources {
		s := a.source(name)
		asked := c
		switch {
		case s.Verifies():
		case i > 0 && c.UserName+string(c.Password) != "", isUnavailable(refused):
			continue // a wrong password must not make a client anonymous
		case !a.believes(s):
			nameless := *c
			nameless.UserName = ""
			nameless.HasUserName = false
			asked = &nameless
		}
		if i > 0 && s.keysOf != nil {
			continue // it would only hide why another source has refused the client
		}
		p, err := s.login.Authenticate(ctx, asked)
		switch {
		case err == nil:
			return a.admit(s, url, p, c)
		case shoal.ReasonCodeOf(err, packets.NotAuthorized) == packets.Banned:
			return nil, err
		case !isUnavailable(refused):
			refused = err
		}
	}
	return nil, refused
}

// isLocal reports whether a listener without sources admits a client. A certificate that the
// listener has verified counts as a login.
func isLocal(c *shoal.Credentials) bool { return c.Local || certificateOf(c) != nil }

// onlyLocal describes a listener without sources, with the remedy.
const onlyLocal = "a listener without sources of users admits only clients on 127.0.0.1 or ::1, " +
	"and those with a certificate; give it sources or -password-file, or admit everybody with " +
	"sources: [anonymous], -allow-anonymous or SHOAL_AUTH_ALLOW_ANONYMOUS=true"

var errNotLocal = refusal(onlyLocal + "; a web page from another site must be in mqtt.ws-origins")

var errListenerRemoved = refusal("the listener was removed")

func isUnavailable(err error) bool {
	code := shoal.ReasonCodeOf(err, packets.NotAuthorized)
	return code == packets.ServerUnavailable || code == packets.ServerBusy
}

// admit returns the Principal of a client that s has accepted as p.
func (a *access) admit(s *userSource, url string, p *shoal.Principal, c *shoal.Credentials,
) (*shoal.Principal, error) {
	e := a.entries[url]
	admitted := admission{
		s.origin, url, e.Tenant, e.MountPoint, isLocal(c), p, a.standingOf(s, e, c),
	}
	isShared := p == nameless && !e.UserAsClientID && certificateOf(c) == nil
	if isShared {
		if shared, ok := a.nameless.Load(admitted); ok {
			return shared.(*shoal.Principal), nil
		}
	}
	own := *p
	own.Data = new(admitted)
	own.Realm = a.realms[s.Name]
	own.Tenant = cmp.Or(p.Tenant, e.Tenant)
	if e.Tenant != "" && e.Tenant != own.Tenant {
		return nil, refusal("this listener is for another tenant than that of your user")
	}
	if e.MountPoint != "" {
		own.MountPoint = strings.TrimSuffix(e.MountPoint, "/") + "/" + p.MountPoint
	}
	if isShared {
		a.nameless.Store(admitted, &own)
	}
	if !e.UserAsClientID {
		return &own, nil
	}
	own.ClientID = p.Name
	if !s.Verifies() {
		own.ClientID = c.UserName
	}
	if own.ClientID == "" {
		return nil, refusal("this listener needs a user name")
	}
	return &own, nil
}

// AuthenticationMethods implements shoal.EnhancedAuthenticator. The broker asks only once, and a
// reload may add a source of the type scram.
func (*authenticator) AuthenticationMethods() []string { return []string{scram.Method} }

// BeginAuthentication implements shoal.EnhancedAuthenticator.
func (au *authenticator) BeginAuthentication(ctx context.Context, c *shoal.Credentials,
	method string,
) (shoal.AuthenticationExchange, error) {
	a := au.now.Load()
	url := au.urlOf(c)
	for _, name := range a.entries[url].Sources {
		s := a.source(name)
		own := *c
		users, ok := s.login.(*scramUsers)
		if !ok {
			continue
		}
		if was := admissionOf(c.Principal); was != nil {
			own.Principal = was.principal
		}
		x, err := users.BeginAuthentication(ctx, &own, method)
		return scramExchange{x, users, func(p *shoal.Principal) (*shoal.Principal, error) {
			return a.admit(s, url, p, c)
		}}, err
	}
	return nil, &shoal.Error{
		ReasonCode: packets.BadAuthenticationMethod, Reason: "this listener has no such method",
	}
}

func admissionOf(p *shoal.Principal) (a *admission) {
	if p != nil {
		a, _ = p.Data.(*admission)
	}
	return a
}

var errSourceChanged = refusal("the source of your user was changed or removed")

// sourceOf returns the source that decides about a client, and the Principal that it knows. The
// source is nil if there is none any more.
func (a *access) sourceOf(p *shoal.Principal) (s *userSource, known *shoal.Principal) {
	switch was := admissionOf(p); {
	case was != nil:
		s = a.source(was.origin.Name)
		known = was.principal
		if s != nil && s.origin != was.origin {
			return nil, nil
		}
	case p.Realm != nil && p.Realm.Name != "": // the client has not connected to this process
		s = a.source(p.Realm.Name)
		known = p
	default:
		s = a.heir
		known = p
	}
	if s == nil || a.realms[s.Name] == nil {
		return nil, nil
	}
	return s, known
}

// Authorize implements shoal.Authorizer.
func (au *authenticator) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	own := *r
	var s *userSource
	s, own.Principal = au.now.Load().sourceOf(r.Principal)
	if s == nil {
		return errSourceChanged
	}
	g := brokeraccess.Group{Tenant: r.Principal.Tenant, ShareName: r.Group}
	return brokeraccess.GuardGroups(ctx, au, g, func(ctx context.Context) error {
		if s.rights == nil {
			return nil
		}
		return s.rights.Authorize(ctx, &own)
	})
}

// StateOf implements access.GroupRules. A source counts in the tenants that its listeners lead to.
func (au *authenticator) StateOf(ctx context.Context,
	g brokeraccess.Group,
) (state brokeraccess.GroupState) {
	a := au.now.Load()
	tenantless := brokeraccess.Group{ShareName: g.ShareName}
	for _, e := range a.entries {
		if e.Tenant != "" && e.Tenant != g.Tenant {
			continue
		}
		for _, name := range e.Sources {
			rules := a.source(name).owner().rights
			state = max(state, brokeraccess.GroupStateIn(ctx, rules, g))
			if e.Tenant != "" { // users without a tenant get that of the listener
				state = max(state, brokeraccess.GroupStateIn(ctx, rules, tenantless))
			}
		}
	}
	return state
}

// SessionsBelongToNobody reports whether any client may take the session of another one.
func (au *authenticator) SessionsBelongToNobody() bool { return au.now.Load().open }

// RealmOf returns the realm of a principal that has not connected to this process. The users of a
// source that was removed do not exist.
func (au *authenticator) RealmOf(named *shoal.Principal) *shoal.Realm {
	a := au.now.Load()
	if s, _ := a.sourceOf(named); s != nil {
		return a.realms[s.Name]
	}
	nobodyExists := func(context.Context, string) (bool, error) { return false, nil }
	return &shoal.Realm{UserExists: nobodyExists}
}

// FindPrincipal implements shoal.PrincipalFinder.
func (au *authenticator) FindPrincipal(ctx context.Context, named *shoal.Principal,
) (*shoal.Principal, error) {
	s, _ := au.now.Load().sourceOf(named)
	if s == nil || s.rights == nil {
		return nil, errors.ErrUnsupported
	}
	finder, ok := s.login.(shoal.PrincipalFinder)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	p, err := finder.FindPrincipal(ctx, named)
	if err != nil {
		return nil, err
	}
	own := *p
	own.Realm = named.Realm // by which Authorize finds the source again
	return &own, nil
}

// Review implements shoal.Reviewer. The clients of a listener that was removed stay, as long as
// another listener asks their source.
func (au *authenticator) Review(ctx context.Context, p *shoal.Principal) error {
	a := au.now.Load()
	was := admissionOf(p)
	if was == nil {
		return nil
	}
	s, known := a.sourceOf(p)
	e, listens := a.entries[was.url]
	switch {
	case s == nil, listens && !slices.Contains(e.Sources, s.Name):
		return errSourceChanged
	case !was.isLocal && (e.IsLocalOnly || !s.Verifies() && a.isLocalOnly(s)):
		return errNotLocal
	case listens && e.Tenant != was.tenant:
		return refusal("the tenant of the listener was changed")
	case listens && e.MountPoint != was.mount:
		return refusal("the mount point of the listener was changed")
	case !s.Verifies() && p.Name != "" && s.rights != nil && !a.believes(s):
		return errSourceChanged // the new rules would trust a name that nobody has verified
	}
	if r, ok := s.login.(shoal.Reviewer); ok {
		return r.Review(ctx, known)
	}
	return nil
}
