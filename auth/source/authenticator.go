package source

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sony/gobreaker/v2"
	"golang.org/x/sync/singleflight"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Authenticator implements [shoal.Authenticator] and [shoal.Authorizer] with a [Source]. Create
// one with [New], and close it after the broker has been shut down.
type Authenticator struct {
	shareRules // see stateOfGroup
	links      // has link

	cfg       Config
	source    Source
	everybody *acl.List
	named     access.GroupSet // the groups in Config.Everybody
	macKey    []byte
	link      *access.Link

	caches any // see cachesOf

	flight  singleflight.Group
	slots   chan struct{}
	failure atomic.Pointer[failure] // of the last query, or nil
	// ambiguous is the last ambiguous answer about a connected client, or nil.
	ambiguous atomic.Pointer[failure]
	epoch     atomic.Uint64 // the number of invalidations
	n         counters

	// foundByName is set after a login of a user with a Hash and the name of the query, and
	// foundOtherwise after any other; see UserExists.
	foundByName, foundOtherwise atomic.Bool
	// hasLent is set once the application has called FindPrincipal. The application may then decide
	// about a client by the Principal of another user.
	hasLent atomic.Bool

	// isReviewed is set when a broker has started its regular reviews of this source's clients.
	isReviewed atomic.Bool

	life   context.Context
	cancel context.CancelFunc
	asking sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	hearers []func()
}

// links gives the embedded field of Authenticator a name that is not exported.
type links = access.LinkHandle

var _ interface {
	shoal.Authenticator
	shoal.Authorizer
	shoal.Reviewer
	shoal.UserChecker
	shoal.PrincipalFinder
	io.Closer
} = (*Authenticator)(nil)

// New creates an [Authenticator] for s.
func New(s Source, cfg Config) (*Authenticator, error) {
	if s == nil {
		return nil, errors.New("source: New: the Source is nil")
	}
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	everybody, err := acl.Compile(cfg.Order, cfg.Everybody)
	if err != nil {
		return nil, errors.Join(errors.New(cfg.Name+": Config.Everybody or Order"), err)
	}
	a := &Authenticator{
		cfg: cfg, source: s, everybody: everybody, macKey: []byte(rand.Text()),
		caches: &caches{
			users: newCache[answer](cfg.Entries), proofs: newCache[struct{}](cfg.Entries),
			lists: newCache[*acl.List](cfg.Entries), decisions: newCache[acl.Decision](cfg.Entries),
			ambiguous: newCache[error](cfg.Entries), breaker: newBreaker(cfg.Local),
		},
		slots: make(chan struct{}, cfg.Questions),
	}
	a.named = make(access.GroupSet)
	for _, r := range cfg.Everybody {
		a.named.Add(access.AllTenants, r.Filter)
	}
	a.shareRules = access.NewGroupHandle(a.stateOfGroup)
	a.life, a.cancel = context.WithCancel(context.Background())
	a.link = &access.Link{
		ExpireAll: a.expireAll, Forget: a.forget, UsersChanged: a.usersChanged,
		Failure: a.recentFailure,
	}
	a.links = access.NewLinkHandle(a.link)
	if cfg.Recheck > 0 {
		a.asking.Go(a.recheckAll)
	}
	return a, nil
}

// Close cancels all queries, waits for them, and closes the [Source] if it is an io.Closer. The
// Authenticator refuses all clients afterwards. Close may be called more than once.
func (a *Authenticator) Close() error {
	a.mu.Lock()
	already := a.closed
	a.closed = true
	a.mu.Unlock()
	a.link.Close()
	a.cancel()
	a.asking.Wait()
	if c, ok := a.source.(io.Closer); ok && !already {
		return c.Close()
	}
	return nil
}

// Check tests whether the source is reachable and correctly configured, if the source supports
// that; otherwise it returns nil. Call it at the start of the application to find errors before
// clients connect.
func (a *Authenticator) Check(ctx context.Context) error {
	c, ok := a.source.(interface{ Check(context.Context) error })
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.cfg.Timeout)
	defer cancel()
	return c.Check(ctx)
}

// begin registers a query, for which Close then waits. It returns false if the Authenticator is
// closed.
func (a *Authenticator) begin() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return false
	}
	a.asking.Add(1)
	return true
}

// mac returns an HMAC of texts that should not be stored in memory as plain text.
func (a *Authenticator) mac(texts ...string) string {
	h := hmac.New(sha256.New, a.macKey)
	var length [8]byte
	for _, t := range texts { // with their lengths, so that different lists have different HMACs
		binary.BigEndian.PutUint64(length[:], uint64(len(t)))
		_, _ = h.Write(length[:]) // never fails, like the next call
		_, _ = io.WriteString(h, t)
	}
	return string(h.Sum(nil))
}

// label returns an HMAC of a user's name, because the name can be a token.
func (a *Authenticator) label(name string) string { return a.mac("label", name) }

// down is the error for a source that is unavailable.
type down struct{ err error }

func (d *down) Error() string { return d.err.Error() }
func (d *down) Unwrap() error { return d.err }

var (
	errBroken = errors.New("it has failed several times in a row, and is asked again in a second")
	errClosed = errors.New("the authenticator is closed")
	errBusy   = errors.New("it has not answered in time")
)

// until returns for how long an answer is cached.
func (a *Authenticator) until(positive bool) time.Duration {
	if positive {
		return a.cfg.TTL
	}
	return a.cfg.NegativeTTL
}

// caches has what an Authenticator remembers.
type caches struct {
	users     *cache[answer]
	proofs    *cache[struct{}] // HMACs of correct passwords
	lists     *cache[*acl.List]
	decisions *cache[acl.Decision]
	ambiguous *cache[error] // the errors with errs.ErrAmbiguous, by the key of their query
	breaker   *gobreaker.TwoStepCircuitBreaker[struct{}]

	decoy     atomic.Pointer[password.Hash] // for the passwords of unknown users
	rejection syncx.Seldom                  // the warning about a rejected query
}

// cachesOf returns the caches of an Authenticator; see partsOf in package shoal.
func cachesOf(a *Authenticator) *caches { return a.caches.(*caches) }
