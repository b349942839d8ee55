package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// Role says what a token or a user may do.
type Role string

// The roles.
const (
	// RoleRead may see everything, including payloads, and change nothing.
	RoleRead Role = "read"
	// RoleOperate may also change things, publish, back up and restore.
	RoleOperate Role = "operate"
)

// roleNone is the role of requests without credentials.
const roleNone Role = "none"

// includes reports whether r may do all that other may do.
func (r Role) includes(other Role) bool {
	return ranks[r] >= ranks[other]
}

var ranks = map[Role]int{roleNone: 0, RoleRead: 1, RoleOperate: 2}

// Token gives a role to requests with the header "Authorization: Bearer " and its Secret.
type Token struct {
	// Name identifies the token in the log.
	Name string
	// Secret must have at least 16 characters. [crypto/rand.Text] returns a good one.
	Secret string
	Role   Role
}

const (
	minSecret = 16
	// unguessable is the length from which a token is accepted even from an address with too many
	// failed attempts. Otherwise anybody behind the same proxy could lock out the operators.
	unguessable = 26
)

// Validate returns an error if a field of the token is not valid. The error does not contain the
// secret.
func (t Token) Validate() error {
	switch {
	case t.Name == "":
		return errors.New("a token has no name")
	case t.Role != RoleRead && t.Role != RoleOperate:
		return fmt.Errorf("token %q: the role must be %s or %s", t.Name, RoleRead, RoleOperate)
	case len(t.Secret) < minSecret:
		return fmt.Errorf("token %q has %d characters; use at least %d", t.Name, len(t.Secret),
			minSecret)
	case strings.ContainsFunc(t.Secret, func(r rune) bool { return r <= ' ' || r > '~' }):
		return fmt.Errorf("token %q: use only printable ASCII characters, without spaces", t.Name)
	}
	return nil
}

// SetTokens replaces Config.Tokens. Watches, traces, downloads and uploads whose token has been
// removed end at once. If there is an error, the previous tokens remain in force.
func (h *Handler) SetTokens(tokens []Token) error {
	all := make(holders)
	if h.cfg.Token != "" {
		all[digestOf(h.cfg.Token)] = caller{name: "token", role: RoleRead}
	}
	for _, t := range tokens {
		if err := t.Validate(); err != nil {
			return fmt.Errorf("admin: %w", err)
		}
		digest := digestOf(t.Secret)
		if other, isTaken := all[digest]; isTaken {
			return fmt.Errorf("admin: tokens %q and %q are the same; each needs its own secret",
				other.name, t.Name)
		}
		all[digest] = caller{name: t.Name, role: t.Role}
	}
	h.tokens.Store(all)
	h.credentials.announce()
	return nil
}

// holders has the holders of the tokens by the digests of their secrets. A search compares only
// digests, so its duration does not reveal how much of a secret was right.
type holders map[[sha256.Size]byte]caller

func digestOf(secret string) [sha256.Size]byte { return sha256.Sum256([]byte(secret)) }

// caller is who has sent a request. Its name is empty if there are no valid credentials.
type caller struct {
	name string
	role Role
	// seesFigures lets a request without credentials use the routes with statistics.
	seesFigures bool
}

// withoutCredentials returns the caller of a request that has none. A request from this machine
// gets health and figures, unless Config.Token or Config.User is set. It gets no names of clients
// or topics, because a proxy makes all requests look local.
func (h *Handler) withoutCredentials(r *http.Request) caller {
	seesFigures := h.cfg.Token == "" && h.cfg.User == nil && fromThisMachine(r)
	return caller{role: roleNone, seesFigures: seesFigures}
}

// opensComqttLists reports whether Config.OpenComqttLists applies to a request from this machine.
func (h *Handler) opensComqttLists(r *http.Request) bool {
	return h.cfg.OpenComqttLists && !ipnet.IsProxied(r.Header) &&
		!inventory.Of(h.cfg.Broker).HasUsers()
}

// identify returns who has sent a request. If the credentials are wrong, it returns an error, and
// the caller of a request without credentials.
func (h *Handler) identify(r *http.Request) (caller, error) {
	var who caller
	var err error
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if name, password, ok := r.BasicAuth(); ok {
		who, err = h.checkUser(r, name, password)
	} else if strings.EqualFold(scheme, "Bearer") {
		who, err = h.checkToken(r, strings.TrimSpace(secret))
	} else if cookie, noCookie := r.Cookie(cookieName); noCookie == nil {
		who, err = h.userOfCookie(r.Context(), cookie.Value)
	} else if scheme != "" && ours(r.URL.Path) {
		err = failf(http.StatusUnauthorized, "the header Authorization must be Bearer or Basic")
	}
	if who.name == "" {
		return h.withoutCredentials(r), err
	}
	return who, nil
}

// holderOf returns the zero value unless a secret is that of a token.
func (h *Handler) holderOf(secret string) caller {
	return h.tokens.Load().(holders)[digestOf(secret)]
}

func (h *Handler) checkToken(r *http.Request, secret string) (caller, error) {
	who := h.holderOf(secret)
	if who.name != "" && len(secret) >= unguessable {
		return who, nil
	}
	return h.attempted(r, who, "the token is wrong")
}

func (h *Handler) checkUser(r *http.Request, name, password string) (who caller, err error) {
	release, err := h.awaitUserCheck(r.Context())
	if err != nil {
		return caller{}, err
	}
	defer release()
	if h.attempts.wait(r.RemoteAddr) == 0 && h.cfg.User != nil && h.cfg.User(name, password) {
		who = caller{name: userPrefix + name, role: h.cfg.UserRole}
	}
	return h.attempted(r, who, "the user name or the password is wrong")
}

// userPrefix starts the name of a caller who has shown a password.
const userPrefix = "user "

// awaitUserCheck takes one of the places for calls of Config.User.
func (h *Handler) awaitUserCheck(ctx context.Context) (release func(), err error) {
	select {
	case h.users <- struct{}{}:
		return func() { <-h.users }, nil
	case <-ctx.Done():
		return nil, failf(http.StatusServiceUnavailable, "too many are logging in; try again")
	}
}

// attempted applies the limit of failed attempts to the result of a check. An address beyond the
// limit gets the same answer for right and wrong credentials.
func (h *Handler) attempted(r *http.Request, who caller, wrong string) (caller, error) {
	if wait := h.attempts.count(r.RemoteAddr, who.name == ""); wait > 0 {
		seconds := int(wait/time.Second) + 1
		return caller{}, &failure{
			status: http.StatusTooManyRequests, retryAfter: seconds,
			text: fmt.Sprintf("too many failed attempts to log in; wait %d s", seconds),
		}
	}
	if who.name == "" {
		h.cfg.Logger.Warn("failed attempt to log in to the HTTP API", "address", r.RemoteAddr)
		return who, failf(http.StatusUnauthorized, "%s", wrong)
	}
	return who, nil
}

// authorize returns who has sent a request, and an error unless they have the role of the route.
func (h *Handler) authorize(r *http.Request, rt *route) (caller, error) {
	// Browsers add cookies and Basic credentials by themselves. Requests that only read are checked
	// too if they need credentials, because a backup or a trace costs something.
	if r.Method != http.MethodGet && r.Method != http.MethodHead ||
		rt.role != roleNone && !rt.statistics {
		unsafe := *r
		unsafe.Method = http.MethodPost
		if new(http.CrossOriginProtection).Check(&unsafe) != nil {
			return caller{}, failf(http.StatusForbidden, "requests from other sites are refused")
		}
	}
	if rt.role == roleNone {
		return caller{role: roleNone}, nil
	}
	who, err := h.identify(r)
	switch {
	case err != nil && ours(rt.pattern): // the other paths ignore credentials that they do not need
		return who, err
	case who.role.includes(rt.role), who.seesFigures && rt.statistics,
		who.seesFigures && rt.comqttList && h.opensComqttLists(r):
		return who, nil
	case err != nil:
		return who, err
	case who.name != "":
		return who, failf(http.StatusForbidden, "%q has the role %s; this needs the role %s",
			who.name, who.role, rt.role)
	case rt.statistics && h.cfg.Token == "" && h.cfg.User == nil:
		return who, failf(http.StatusForbidden,
			"only this machine is answered: set a token to ask from elsewhere")
	}
	return who, failf(http.StatusUnauthorized, "show the token: Authorization: Bearer …")
}

// fromThisMachine also requires a loopback address as the host name, so that a web page cannot
// reach the handler by a name of its own that resolves to this machine.
func fromThisMachine(r *http.Request) bool {
	return ipnet.IsLoopback(r.RemoteAddr) && ipnet.IsLoopback(r.Host)
}

// The limit of failed attempts to log in.
const (
	maxFailures   = 10 // of one address within failureWindow
	failureWindow = time.Minute
	maxAddresses  = 10_000 // further addresses share one count
)

// attempts counts failed attempts to log in, by address.
type attempts struct {
	mu       sync.Mutex
	failures map[netip.Prefix]failures
	swept    time.Time
}

type failures struct {
	n     int
	until time.Time // the end of the window
}

// wait returns for how long an address is still refused.
func (a *attempts) wait(address string) time.Duration { return a.count(address, false) }

// count is wait, and counts a failed attempt of an address that is not refused.
func (a *attempts) count(address string, failed bool) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if now.Sub(a.swept) > failureWindow {
		a.swept = now
		maps.DeleteFunc(a.failures, func(_ netip.Prefix, f failures) bool {
			return !now.Before(f.until)
		})
	}
	key := network(address)
	if _, known := a.failures[key]; !known && len(a.failures) >= maxAddresses {
		key = netip.Prefix{}
	}
	f := a.failures[key]
	if !now.Before(f.until) {
		f = failures{until: now.Add(failureWindow)}
	}
	if f.n >= maxFailures {
		return f.until.Sub(now)
	}
	if failed {
		f.n++
		a.failures[key] = f
	}
	return 0
}

// network returns the addresses that one host can have: one for IPv4, a /64 for IPv6.
func network(address string) netip.Prefix {
	ip := ipnet.OfText(address) // all that have no IP address share the zero value
	return netip.PrefixFrom(ip, min(ip.BitLen(), 64)).Masked()
}
