package admin

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"time"
)

// A login and a long request outlive the check of their credentials. So these are checked again
// when a token or a login has ended. A password is checked once a minute, because Config.User
// reports no changes. No such check counts as an attempt to log in.

const recheckInterval = time.Minute

var errCredentialsEnded = failf(http.StatusUnauthorized, "the token or the login has ended")

// announcer tells requests that some credentials have ended.
type announcer struct {
	mu   sync.Mutex
	next context.Context
	end  context.CancelFunc
}

// untilNext returns a context that ends with the next call of announce.
func (a *announcer) untilNext() context.Context {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.next == nil || a.next.Err() != nil {
		a.next, a.end = context.WithCancel(context.Background())
	}
	return a.next
}

func (a *announcer) announce() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.end != nil {
		a.end()
	}
}

// checkAgain returns an error if the credentials of a request are no longer valid.
func (c *call) checkAgain() error {
	name, password, isBasic := c.r.BasicAuth()
	interval := time.Second // userOfCookie has its own
	if isBasic {
		interval = recheckInterval
	}
	isDue := c.unchanged.Err() != nil || time.Since(c.checked) >= interval
	if c.refusal != nil || c.who.name == "" || !isDue {
		return c.refusal
	}
	c.unchanged, c.checked = c.h.credentials.untilNext(), time.Now()
	var who caller
	scheme, secret, _ := strings.Cut(c.r.Header.Get("Authorization"), " ")
	if isBasic {
		// It fails only if the client is gone.
		who, _ = c.h.confirmUser(c.r.Context(), name, password)
	} else if strings.EqualFold(scheme, "Bearer") {
		who = c.h.holderOf(strings.TrimSpace(secret))
	} else if cookie, err := c.r.Cookie(cookieName); err == nil {
		who, _ = c.h.userOfCookie(c.r.Context(), cookie.Value)
	}
	if !who.role.includes(c.who.role) {
		c.refusal = errCredentialsEnded
	}
	return c.refusal
}

// confirmUser returns the zero value unless a password that was right is still so.
func (h *Handler) confirmUser(ctx context.Context, name, password string) (caller, error) {
	release, err := h.awaitUserCheck(ctx)
	if err != nil {
		return caller{}, err
	}
	defer release()
	if !h.cfg.User(name, password) {
		return caller{}, nil
	}
	return caller{name: userPrefix + name, role: h.cfg.UserRole}, nil
}

// userOfCookie returns the zero value if a cookie is unknown, has expired, or is from a password
// that is no longer right.
func (h *Handler) userOfCookie(ctx context.Context, cookie string) (caller, error) {
	found := h.logins.find(cookie)
	if found.name == "" || time.Since(found.checked) < recheckInterval {
		return found.caller, nil
	}
	name := strings.TrimPrefix(found.name, userPrefix)
	who, err := h.confirmUser(ctx, name, string(mask(found.maskedPassword, cookie)))
	switch {
	case err != nil:
	case who.name == "":
		h.logins.remove(cookie)
	default:
		h.logins.confirm(cookie)
	}
	return who, err
}
