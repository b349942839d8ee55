package admin

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha3"
	"crypto/subtle"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

const (
	cookieName    = "token" // as in comqtt
	loginLifetime = 24 * time.Hour
	maxLogins     = 1000 // a further one ends the oldest
	minPassword   = 8
)

// logins has the users who have logged in with a password, by the hash of their cookie.
type logins struct {
	mu   sync.Mutex
	open map[[sha256.Size]byte]login
}

type login struct {
	caller
	until, checked time.Time
	maskedPassword []byte
}

// mask encrypts or decrypts a password with the cookie of its login, which only the browser keeps.
func mask(password []byte, cookie string) []byte {
	masked := sha3.SumSHAKE256([]byte(cookie), len(password))
	subtle.XORBytes(masked, masked, password)
	return masked
}

// add returns the cookie for a new login.
func (l *logins) add(who caller, password string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.open) >= maxLogins {
		var oldest [sha256.Size]byte
		var until time.Time
		for key, other := range l.open {
			if until.IsZero() || other.until.Before(until) {
				oldest = key
				until = other.until
			}
		}
		delete(l.open, oldest)
	}
	cookie := rand.Text()
	l.open[sha256.Sum256([]byte(cookie))] = login{
		caller: who, until: time.Now().Add(loginLifetime), checked: time.Now(),
		maskedPassword: mask([]byte(password), cookie),
	}
	return cookie
}

// find returns the zero value if the cookie is unknown or has expired.
func (l *logins) find(cookie string) login {
	l.mu.Lock()
	defer l.mu.Unlock()
	if found := l.open[sha256.Sum256([]byte(cookie))]; time.Now().Before(found.until) {
		return found
	}
	return login{}
}

// confirm notes that the password of a login is still right.
func (l *logins) confirm(cookie string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := sha256.Sum256([]byte(cookie))
	if found, ok := l.open[key]; ok {
		found.checked = time.Now()
		l.open[key] = found
	}
}

func (l *logins) remove(cookie string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, sha256.Sum256([]byte(cookie)))
}

// removeAll ends the logins of one user.
func (l *logins) removeAll(who caller) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, other := range l.open {
		if other.caller == who {
			delete(l.open, key)
		}
	}
}

type loginRequest struct {
	Username string `json:"username"`
	Password string `json:"password" audit:"-"`
}

type loginResponse struct {
	Username string `json:"username"`
	Role     string `json:"role" enum:"admin read" doc:"admin is comqtt's name for the role operate"`
}

type passwordRequest struct {
	Old string `json:"old_password" audit:"-"`
	New string `json:"new_password" audit:"-"`
}

func (h *Handler) loginRoutes() {
	handle(h, route{
		pattern: "GET " + adminapi.Prefix + "/caller", role: roleNone,
		summary: "Say who has sent this request, and with which role",
	}, h.whoAmI)
	handle(h, route{
		pattern: "POST /dashboard/login", role: roleNone,
		summary: "Log in with a password, and get a cookie that is valid for 24 hours on this node",
	}, h.logIn)
	handle(h, route{pattern: "POST /dashboard/logout", role: roleNone, summary: "Log out"},
		func(_ context.Context, c *call, _ nothing) (nothing, error) {
			if cookie, err := c.r.Cookie(cookieName); err == nil {
				h.logins.remove(cookie.Value)
				h.credentials.announce()
			}
			c.setCookie("", -1)
			return nothing{}, nil
		})
	handle(h, route{
		pattern: "POST /dashboard/profile/password", role: RoleRead, action: "change password",
		summary: "Change the password of the user who sends the request",
	}, h.changePassword)
}

func (h *Handler) whoAmI(_ context.Context, c *call, _ nothing) (adminapi.Caller, error) {
	who, err := h.identify(c.r)
	answer := adminapi.Caller{Name: who.name, Role: string(who.role), Users: h.cfg.User != nil}
	if fromThisMachine(c.r) && !ipnet.IsProxied(c.r.Header) {
		answer.TokenFile = h.cfg.TokenFile
	}
	return answer, err
}

func (h *Handler) logIn(_ context.Context, c *call, in loginRequest) (loginResponse, error) {
	who, err := h.checkUser(c.r, in.Username, in.Password)
	if err != nil {
		return loginResponse{}, err
	}
	c.setCookie(h.logins.add(who, in.Password), int(loginLifetime/time.Second))
	if who.role == RoleOperate {
		return loginResponse{in.Username, "admin"}, nil
	}
	return loginResponse{in.Username, string(who.role)}, nil
}

func (c *call) setCookie(value string, seconds int) {
	//nolint:gosec // Secure is only possible with TLS
	http.SetCookie(c.w, &http.Cookie{
		Name: cookieName, Value: value, Path: "/", MaxAge: seconds, HttpOnly: true,
		SameSite: http.SameSiteStrictMode, Secure: c.r.TLS != nil,
	})
}

func (h *Handler) changePassword(_ context.Context, c *call, in passwordRequest) (nothing, error) {
	name, isUser := strings.CutPrefix(c.who.name, userPrefix)
	switch {
	case h.cfg.SetPassword == nil:
		return nothing{}, failf(http.StatusNotImplemented, "this program cannot change passwords")
	case !isUser:
		return nothing{}, badRequestf("a token has no password; log in as a user")
	case len(in.New) < minPassword:
		return nothing{}, badRequestf("new_password needs at least %d characters", minPassword)
	}
	if _, err := h.checkUser(c.r, name, in.Old); err != nil {
		return nothing{}, err
	}
	if err := h.cfg.SetPassword(name, in.New); err != nil {
		return nothing{}, err
	}
	h.logins.removeAll(c.who)
	h.credentials.announce()
	c.setCookie(h.logins.add(c.who, in.New), int(loginLifetime/time.Second))
	return nothing{}, nil
}
