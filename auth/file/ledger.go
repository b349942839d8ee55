package file

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/internal/base/watch"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// LedgerConfig is the configuration of a [Ledger].
type LedgerConfig struct {
	// Path is the file, in YAML format, or in JSON format if it starts with a brace. Required.
	Path string
	// Next makes the file a blacklist.yml. Next is called for clients and topics that the file
	// does not mention.
	Next shoal.Authenticator
	// NoWatch does not watch the file. Call Reload after a change.
	NoWatch bool
	// Logger receives a message for each change and each error. Default: none.
	Logger *slog.Logger
}

// Ledger is an authenticator that uses a ledger of mochi and comqtt. With LedgerConfig.Next it
// uses comqtt's blacklist.yml in front of another Authenticator. Close it after the broker has
// been shut down; this does not close Next.
//
// Both files have rules for clients whose ClientID, user name and remote address (with its port)
// match patterns. An empty pattern and "*" match everything, and "10.0.*" matches everything that
// starts with "10.0.". An address without a port or "*" could never match, and is an error.
//
//   - auth rules: the first rule that matches accepts or refuses the client. A ledger also
//     compares the password, examines its users before its rules, and refuses clients that no
//     rule matches. A blacklist does not compare passwords and has no users; both are errors.
//   - acl rules: the first rule that matches the client and has a filter for the topic decides.
//     A rule without filters allows everything. In a ledger, a filter that allows wins over
//     other filters of the same rule, and topics that no rule mentions are allowed. In a
//     blacklist, the longest filter of a rule decides.
//
// Subscriptions are treated as in package acl: a subscription is refused if no filter that
// allows covers it and a filter that denies has topics in common with it. These files cannot name
// a shared group, and cannot open one that the rules of Next have closed.
type Ledger struct {
	shareRules // those of Next
	links      // link, and those of Next

	cfg     LedgerConfig
	log     *slog.Logger
	now     atomic.Pointer[ledger]
	watcher *watch.Watcher
	link    *access.Link

	mu      sync.Mutex
	read    map[string]string
	hearers []func()
}

// shareRules gives the embedded field of Ledger a name that is not exported.
type shareRules = access.GroupHandle

// links does the same for another embedded field.
type links = access.LinkHandle

var _ interface {
	shoal.Authenticator
	shoal.Authorizer
	shoal.Reviewer
	shoal.EnhancedAuthenticator
} = (*Ledger)(nil)

// NewLedger creates a [Ledger] and reads the file.
func NewLedger(cfg LedgerConfig) (*Ledger, error) {
	if cfg.Path == "" {
		return nil, errors.New("file: LedgerConfig.Path is empty")
	}
	l := &Ledger{cfg: cfg, log: orDiscard(cfg.Logger)}
	l.shareRules = access.NewGroupHandle(l.stateOfGroup)
	l.link = &access.Link{ExpireAll: func() {}, Forget: func(string) {}} // a ledger has no cache
	l.links = access.NewLinkHandle(append(access.LinksOf(cfg.Next), l.link)...)
	data, err := readAll([]string{cfg.Path})
	if err != nil {
		return nil, err
	}
	if err := l.use(data); err != nil {
		return nil, err
	}
	if !cfg.NoWatch {
		l.watcher = watch.Start([]string{cfg.Path}, watch.Interval, l.log, l.reload)
	}
	return l, nil
}

func (l *Ledger) use(data map[string]string) error {
	l.read = data
	parsed, err := parseLedger(l.cfg.Path, []byte(data[l.cfg.Path]), l.cfg.Next != nil)
	if err != nil {
		return fmt.Errorf("file: %w", err)
	}
	logTypos(l.log, l.cfg.Path, parsed.typos)
	l.now.Store(parsed)
	return nil
}

// Reload reads the file again, if it has changed. If the file is invalid, Reload logs and returns
// the error, and the previous contents remain in use. It also returns an error while a watched file
// is still being written.
func (l *Ledger) Reload() error { return l.watcher.Now(l.reload) }

func (l *Ledger) reload(isWhole func() bool) error {
	hearers, err := l.readAgain(isWhole)
	for _, fn := range hearers {
		fn()
	}
	return err
}

func (l *Ledger) readAgain(isWhole func() bool) ([]func(), error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	data, err := readAll([]string{l.cfg.Path})
	if !isWhole() {
		return nil, nil
	}
	if err == nil {
		if maps.Equal(data, l.read) {
			return nil, nil
		}
		err = l.use(data)
	}
	if err != nil {
		l.log.Error("the changed ledger has an error; the previous one remains in force",
			"error", err)
		return nil, err
	}
	l.log.Info("a changed ledger was loaded", "path", l.cfg.Path)
	return append([]func(){l.link.CheckHere}, l.hearers...), nil
}

// OnChange adds a function that is called after each change of the file. The broker needs none: it
// checks its clients again by itself.
func (l *Ledger) OnChange(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hearers = append(l.hearers, fn)
}

// Close stops watching the file. It may be called more than once.
func (l *Ledger) Close() error {
	l.link.Close()
	l.watcher.Close()
	return nil
}

// entered is the Data of a Principal. It has the values of the client that rules refer to, the
// password in the file with which the client logged in, and the Principal from Next.
type entered struct {
	client, user, remote string
	by                   match
	next                 *shoal.Principal // nil if the ledger itself accepted the client
}

// Unwrap returns the Principal from Next, or nil if Next was not called.
func (e *entered) Unwrap() *shoal.Principal { return e.next }

// IsUnverified tells the broker whether the client was accepted without a password.
func (e *entered) IsUnverified() bool {
	if e.next != nil {
		return access.IsUnverified(e.next.Data)
	}
	return e.by.any()
}

func remoteOf(c *shoal.Credentials) string {
	if c.RemoteAddr == nil {
		return ""
	}
	return c.RemoteAddr.String()
}

func entering(c *shoal.Credentials) *entered {
	return &entered{client: c.ClientID, user: c.UserName, remote: remoteOf(c)}
}

// Authenticate implements shoal.Authenticator.
func (l *Ledger) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	l.link.Join(ctx)
	e := entering(c)
	allowed, decided := l.now.Load().login(e, l.cfg.Next != nil, func(m match) bool {
		e.by = m
		return m.matchesSecret(c.Password)
	})
	switch {
	case allowed:
		return &shoal.Principal{Name: c.UserName, Data: e}, nil
	case decided && l.cfg.Next != nil:
		return nil, banned
	case decided || l.cfg.Next == nil:
		return nil, &shoal.Error{ReasonCode: packets.BadUserNameOrPassword}
	}
	p, err := l.cfg.Next.Authenticate(ctx, l.inner(c))
	if err != nil {
		return nil, err
	}
	return wrap(p, c), nil
}

// Review implements shoal.Reviewer. It refuses a connected client if the file would refuse it
// now, also because of a changed password, or if Next refuses it.
func (l *Ledger) Review(ctx context.Context, p *shoal.Principal) error {
	e := enteredOf(p)
	if e == nil {
		return nil
	}
	allowed, decided := l.now.Load().login(e, l.cfg.Next != nil, func(m match) bool {
		return m.any() || m == e.by
	})
	switch {
	case allowed:
		return nil
	case decided && l.cfg.Next != nil:
		return banned
	case decided || l.cfg.Next == nil:
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "the ledger was changed"}
	}
	r, ok := l.cfg.Next.(shoal.Reviewer)
	if !ok || e.next == nil {
		return nil
	}
	return r.Review(ctx, e.next)
}

// UserExists implements shoal.UserChecker. A user exists if the ledger lists it, if a rule may
// accept it, or if Next says so.
func (l *Ledger) UserExists(ctx context.Context, name string) (bool, error) {
	now := l.now.Load()
	if now.users[name] != nil {
		return true, nil
	}
	for i := range now.auth {
		if r := &now.auth[i]; r.Allow && r.Username.matches(name) {
			return true, nil
		}
	}
	switch next := l.cfg.Next.(type) {
	case nil:
		return false, nil
	case shoal.UserChecker:
		return next.UserExists(ctx, name)
	}
	return false, errors.ErrUnsupported
}

var banned = &shoal.Error{ReasonCode: packets.Banned, Reason: "the client is on the blacklist"}

func wrap(p *shoal.Principal, c *shoal.Credentials) *shoal.Principal {
	if p == nil {
		p = &shoal.Principal{Name: c.UserName}
	}
	e := entering(c)
	e.next = p
	return &shoal.Principal{
		Name: p.Name, Data: e, Expires: p.Expires,
		ClientID: p.ClientID, Tenant: p.Tenant,
		MountPoint: p.MountPoint, Limits: p.Limits, Attributes: p.Attributes, Groups: p.Groups,
	}
}

// inner returns c with the Principal from Next.
func (l *Ledger) inner(c *shoal.Credentials) *shoal.Credentials {
	if e := enteredOf(c.Principal); e != nil {
		own := *c
		own.Principal = e.next
		return &own
	}
	return c
}

func enteredOf(p *shoal.Principal) *entered {
	if p == nil {
		return nil
	}
	e, _ := p.Data.(*entered)
	return e
}

// login decides whether a client may connect. decided is false if no user and no rule applies.
// knows reports whether the client has a given password.
func (l *ledger) login(e *entered, blacklist bool, knows func(match) bool) (allowed, decided bool) {
	if u := l.users[e.user]; u != nil && !blacklist && u.Password != "" && knows(u.Password) {
		return !u.Disallow, true
	}
	for i := range l.auth {
		r := &l.auth[i]
		if r.matches(e.client, e.user, e.remote) && (blacklist || knows(r.Password)) {
			return r.Allow, true
		}
	}
	return false, false
}

// Authorize implements shoal.Authorizer.
func (l *Ledger) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	l.link.Join(ctx)
	e := enteredOf(r.Principal)
	switch d, isNamed := l.now.Load().decide(r, e, l.cfg.Next != nil); {
	case d == acl.Denied:
		return &shoal.Error{
			ReasonCode: packets.NotAuthorized,
			Reason:     "the ledger does not allow it",
		}
	case isNamed && !l.isClosed(ctx, r):
		access.GroupPrivate.Admit(ctx)
		return nil
	case d == acl.Allowed && !l.isClosed(ctx, r) && !access.GroupPrivate.IsRequired(ctx),
		l.cfg.Next == nil:
		return nil
	}
	next, ok := l.cfg.Next.(shoal.Authorizer)
	if !ok {
		return nil
	}
	if e != nil {
		own := *r
		own.Principal = e.next
		if own.Principal == nil { // the blacklist itself accepted the client
			own.Principal = &shoal.Principal{Name: r.Principal.Name}
		}
		r = &own
	}
	return next.Authorize(ctx, r)
}

func (l *Ledger) stateOfGroup(ctx context.Context, g access.Group) access.GroupState {
	next, _ := l.cfg.Next.(shoal.Authorizer)
	return access.GroupStateIn(ctx, next, g)
}

// isClosed reports whether r is a subscription in a shared group that the rules of Next
// name, or that the broker has closed.
func (l *Ledger) isClosed(ctx context.Context, r *shoal.AccessRequest) bool {
	g := access.Group{ShareName: r.Group}
	if r.Principal != nil {
		g.Tenant = r.Principal.Tenant
	}
	return access.GroupJoining.IsRequired(ctx) ||
		r.Group != "" && l.stateOfGroup(ctx, g) == access.GroupClosed
}

// decide applies the ledger to a request. isNamed says that a filter has allowed it.
func (l *ledger) decide(r *shoal.AccessRequest, e *entered, blacklist bool,
) (_ acl.Decision, isNamed bool) {
	var name, remote string
	if r.Principal != nil {
		name = r.Principal.Name
	}
	if e != nil {
		remote = e.remote
	}
	if u := l.users[name]; u != nil && !blacklist {
		if d := u.access.Decide(r); d != acl.NoMatch {
			return d, d == acl.Allowed
		}
	}
	for i := range l.acl {
		rule := &l.acl[i]
		if !rule.matches(r.ClientID, name, remote) {
			// The remote address is unknown in the will of a client whose node was lost. Therefore
			// a rule that may apply can deny the will, but not allow it.
			if e != nil || !rule.Client.matches(r.ClientID) || !rule.Username.matches(name) {
				continue
			}
			if rule.access.Decide(r) == acl.Denied {
				return acl.Denied, false
			}
			continue
		}
		if len(rule.Filters) == 0 {
			return acl.Allowed, false
		}
		if d := rule.access.Decide(r); d != acl.NoMatch {
			return d, d == acl.Allowed
		}
	}
	return acl.NoMatch, false
}

// AuthenticationMethods implements shoal.EnhancedAuthenticator. It returns the methods of Next.
func (l *Ledger) AuthenticationMethods() []string {
	if e, ok := l.cfg.Next.(shoal.EnhancedAuthenticator); ok {
		return e.AuthenticationMethods()
	}
	return nil
}

// BeginAuthentication implements shoal.EnhancedAuthenticator. If the file does not refuse the
// client, Next authenticates it.
func (l *Ledger) BeginAuthentication(
	ctx context.Context, c *shoal.Credentials, method string,
) (shoal.AuthenticationExchange, error) {
	e, ok := l.cfg.Next.(shoal.EnhancedAuthenticator)
	if !ok {
		return nil, &shoal.Error{ReasonCode: packets.BadAuthenticationMethod}
	}
	if allowed, decided := l.now.Load().login(entering(c), true, nil); decided && !allowed {
		return nil, banned
	}
	x, err := e.BeginAuthentication(ctx, l.inner(c), method)
	if err != nil {
		return nil, err
	}
	return &exchange{x, c}, nil
}

// exchange is an exchange of Next. It adds the Data of this package to the Principal.
type exchange struct {
	shoal.AuthenticationExchange
	c *shoal.Credentials
}

// Step implements shoal.AuthenticationExchange.
func (x *exchange) Step(ctx context.Context, data []byte) (shoal.AuthenticationStep, error) {
	step, err := x.AuthenticationExchange.Step(ctx, data)
	if err == nil && step.Done {
		step.Principal = wrap(step.Principal, x.c)
	}
	return step, err
}
