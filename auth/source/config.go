package source

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/password"
)

// By says how clients are looked up.
type By string

// The values of Config.Login and Config.ACL.
const (
	// ByUserName uses the user name, and for rules the name of the Principal. This is the
	// default.
	ByUserName By = "user-name"
	// ByClientID uses the ClientID.
	ByClientID By = "client-id"
	// Anyone accepts all clients, or allows everything, without a query.
	Anyone By = "anyone"
)

// ComqttMode converts the settings auth-mode and acl-mode of comqtt: 0 is Anyone, 1 ByUserName,
// and 2 ByClientID.
func ComqttMode(mode int) (By, error) {
	modes := []By{Anyone, ByUserName, ByClientID}
	if mode < 0 || mode >= len(modes) {
		return "", fmt.Errorf("source: mode is %d; it must be from 0 to %d", mode, len(modes)-1)
	}
	return modes[mode], nil
}

// Down says what happens to clients while the source is unavailable.
type Down string

// The values of Config.WhenDown.
const (
	// Refuse answers Server unavailable (0x88) when the cache has no valid answer. That refuses a
	// login, and removes no permission from a connected client. This is the default.
	Refuse Down = "refuse"
	// Stale also uses answers that are older than Config.TTL by up to Config.StaleFor, and
	// refuses everything else.
	Stale Down = "stale"
	// Allow uses such answers as well. Where there is none, it accepts all clients without
	// checking their password, and allows everything but joining a closed shared group.
	Allow Down = "allow"
)

// Config is the configuration of an [Authenticator]. The zero value is suitable for a source
// that is reached over a network.
type Config struct {
	// Name is the name of the source in errors and logs. Default "source".
	Name string
	// Login says how users are looked up when they connect. Default ByUserName.
	Login By
	// ACL says how rules are looked up. Default ByUserName.
	ACL By
	// Anonymous accepts clients without a user name. The name of their Principal is "", and
	// their rules are looked up by that name.
	Anonymous bool
	// MountAttribute is the name of an attribute with the mount point, for users without
	// User.MountPoint. The attribute can be, for example, a claim of a token or a field of a
	// certificate. If MountAttribute is set, users without the attribute and anonymous clients
	// are refused.
	MountAttribute string
	// TenantAttribute is the name of an attribute with the tenant, for users without User.Tenant.
	// If it is set, every client needs a tenant. Users without a valid one and anonymous clients
	// are refused, and so are all clients that WhenDown would let in without a query.
	TenantAttribute string
	// NoPassword also passes clients without a name or a password to the source.
	NoPassword bool
	// Passwords is the format of stored passwords. Default: hashes that password.Parse
	// supports.
	Passwords password.Format
	// Limiter limits how many slow hashes are computed concurrently. Use the same one for all
	// sources of a process. Default: a Limiter for this source.
	Limiter *password.Limiter
	// Everybody has rules for all clients, which come before those of the source. They are
	// evaluated in the same Order. Use the placeholder %u for user names.
	//
	// A Source returns the rules of only one client at a time. So to close a shared group for all
	// clients, name it here: a rule that denies "$share/workers" leaves it to those whose rules
	// allow joining it.
	Everybody []acl.Rule
	// Order says which rule decides if several apply. Default acl.DenyWins.
	Order acl.Order
	// AllowUnmatched allows requests to which no rule applies. By default they are denied.
	AllowUnmatched bool
	// FilterOnDelivery accepts a subscription that the rules do not allow completely, and delivers
	// only the messages whose topics they allow, as mosquitto does. By default such a subscription
	// is refused. It has no effect on the decisions of a Judge.
	//
	// A message that is filtered out takes no space in the client's queue, unless the broker cannot
	// check an offline client; see shoal.PrincipalFinder.
	FilterOnDelivery bool
	// Local says that the source has its data in memory, so that a cache is not necessary.
	Local bool
	// Timeout is the maximum duration of a query. Default 3 s.
	Timeout time.Duration
	// Questions is the maximum number of concurrent queries. Further ones wait. Default 64.
	Questions int
	// TTL is how long answers are cached. Default one minute. A negative value disables the
	// cache.
	TTL time.Duration
	// NegativeTTL is how long the cache remembers that a user is unknown, that a password is wrong,
	// or that there are no rules. Default 5 s. A negative value disables this.
	NegativeTTL time.Duration
	// Recheck is how often the source is asked again about the user of each connected client, in
	// whole minutes. A node checks at most 1,000 clients a second. With an interval below a minute,
	// all clients are checked at once each time. Default one minute. A negative value means never,
	// for a source whose changes are all reported with Invalidate.
	Recheck time.Duration
	// Entries is the maximum number of cached answers of each kind. Default 10,000.
	Entries int
	// WhenDown says what happens to clients while the source is unavailable. Default Refuse.
	WhenDown Down
	// StaleFor is how long after TTL an answer can still be used by Stale and Allow. Default
	// one hour.
	StaleFor time.Duration
	// Logger receives a warning when the source becomes unavailable, and when its data is
	// invalid. Default: none.
	Logger *slog.Logger
}

const (
	defaultTimeout     = 3 * time.Second
	defaultQuestions   = 64
	defaultTTL         = time.Minute
	defaultNegativeTTL = 5 * time.Second
	defaultEntries     = 10_000
	defaultStaleFor    = time.Hour
)

// withDefaults returns c with its default values, or an error if c is invalid.
func (c Config) withDefaults() (Config, error) {
	c.Name = cmp.Or(c.Name, "source")
	c.Login = cmp.Or(c.Login, ByUserName)
	c.ACL = cmp.Or(c.ACL, ByUserName)
	c.WhenDown = cmp.Or(c.WhenDown, Refuse)
	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	c.Questions = cmp.Or(c.Questions, defaultQuestions)
	c.TTL = cmp.Or(c.TTL, defaultTTL)
	if c.Recheck > 0 {
		c.TTL = min(c.TTL, c.Recheck)
	}
	c.NegativeTTL = cmp.Or(c.NegativeTTL, min(defaultNegativeTTL, max(c.TTL, 1)))
	c.Entries = cmp.Or(c.Entries, defaultEntries)
	c.StaleFor = cmp.Or(c.StaleFor, defaultStaleFor)
	if c.Limiter == nil {
		c.Limiter = password.NewLimiter(0)
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	var errs []error
	wrong := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s: Config."+format, append([]any{c.Name}, args...)...))
	}
	known := func(by By) bool { return by == ByUserName || by == ByClientID || by == Anyone }
	if !known(c.Login) {
		wrong("Login is %q; it must be %q, %q or %q", c.Login, ByUserName, ByClientID, Anyone)
	}
	if !known(c.ACL) {
		wrong("ACL is %q; it must be %q, %q or %q", c.ACL, ByUserName, ByClientID, Anyone)
	}
	if c.WhenDown != Refuse && c.WhenDown != Stale && c.WhenDown != Allow {
		wrong("WhenDown is %q; it must be %q, %q or %q", c.WhenDown, Refuse, Stale, Allow)
	}
	if c.Timeout < 0 || c.StaleFor < 0 || c.Questions < 0 || c.Entries < 0 {
		wrong("Timeout, StaleFor, Questions and Entries must not be negative")
	}
	if err := c.Passwords.Validate(); err != nil {
		wrong("Passwords: %w", err)
	}
	return c, errors.Join(errs...)
}
