package access

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// This file connects a broker with its sources of users, so that a permission that is removed is
// gone on all nodes without any wiring by the application.
//
// A broker has a Hub, and a source has a Link. The contexts that a broker passes to its
// Authenticator carry the Hub, so a source joins it at the first call, whatever wrappers are in
// between. A broker also joins the sources that it can find when it starts, because a node without
// clients must be able to tell the other nodes of a change.

// RecheckInterval is how often a broker asks its Reviewer about each connected client.
const RecheckInterval = time.Minute

// FailureLasts is how long the status names the error of a source that is not asked again.
const FailureLasts = 2 * RecheckInterval

// ErrLogInAgain is in the refusal of a Reviewer if the user keeps its rights, as after a new
// password. The client's will is published only after such a refusal.
var ErrLogInAgain = errors.New("the client has to log in again")

// ErrDisabled is the answer of a source to FindPrincipal for a disabled user, if the context is
// from ForLogin.
var ErrDisabled = errors.New("the user is disabled")

// Hub is the side of a broker.
type Hub struct {
	// CheckHere has the clients of this node checked again. TellOthers makes the other nodes call
	// ExpireAll, and check their clients. Both are set before the broker starts.
	CheckHere, TellOthers func()
	// RefreshHere is CheckHere without a known change.
	RefreshHere func()
	// CheckUsersHere is CheckHere for a change of the users with some names.
	CheckUsersHere func(names []string)

	links set // of *Link
}

type (
	hubKey   struct{}
	freshKey struct{}
	loginKey struct{}
	findKey  struct{}
)

// WithHub returns a context with which sources join h.
func WithHub(ctx context.Context, h *Hub) context.Context {
	return context.WithValue(ctx, hubKey{}, h)
}

// withFreshAnswers returns the context for a review that no reported change has caused. A source
// must then look for changes itself.
func withFreshAnswers(ctx context.Context) context.Context {
	return context.WithValue(ctx, freshKey{}, true)
}

// WantsFreshAnswers reports whether ctx is from withFreshAnswers.
func WantsFreshAnswers(ctx context.Context) bool { return ctx.Value(freshKey{}) != nil }

// ForLogin returns the context with which FindPrincipal is asked whether a user could connect.
// Without it a disabled user is found, because its sessions go on collecting messages.
func ForLogin(ctx context.Context) context.Context {
	return context.WithValue(ctx, loginKey{}, true)
}

// IsForLogin reports whether ctx is from ForLogin.
func IsForLogin(ctx context.Context) bool { return ctx.Value(loginKey{}) != nil }

// ForBroker returns the context with which the broker itself calls FindPrincipal.
func ForBroker(ctx context.Context) context.Context {
	return context.WithValue(ctx, findKey{}, true)
}

// IsForBroker reports whether ctx is from ForBroker.
func IsForBroker(ctx context.Context) bool { return ctx.Value(findKey{}) != nil }

// ExpireAll makes the sources ask again before they use a cached answer.
func (h *Hub) ExpireAll() {
	for _, l := range all[*Link](&h.links) {
		l.ExpireAll()
	}
}

// Forget makes the sources delete what they have cached about a user.
func (h *Hub) Forget(user string) {
	for _, l := range all[*Link](&h.links) {
		l.Forget(user)
	}
}

// Failure returns the errors of the sources that fail at present, in a fixed order.
func (h *Hub) Failure() error {
	var failures []error
	for _, l := range all[*Link](&h.links) {
		if l.Failure == nil {
			continue
		}
		if err := l.Failure(); err != nil {
			failures = append(failures, err)
		}
	}
	slices.SortFunc(failures, func(a, b error) int { return cmp.Compare(a.Error(), b.Error()) })
	return errors.Join(failures...)
}

// Close ends the links of a broker that has stopped.
func (h *Hub) Close() {
	for _, l := range all[*Link](&h.links) {
		l.hubs.remove(h)
	}
}

// Link is the side of a source. Several brokers may share a source.
type Link struct {
	// ExpireAll and Forget are called by the methods of Hub that have these names.
	ExpireAll func()
	Forget    func(user string)
	// UsersChanged is called by a package that embeds a source without caches, on each node. The
	// source then calls CheckUsersHere.
	UsersChanged func(names []string)
	// Failure returns the error of a source that is down. It may be nil.
	Failure func() error

	hubs set          // of *Hub
	last atomic.Value // the *Hub of the last Join, which spares the next one the locks
}

// Join connects the source with the broker that has made ctx, if there is one. The source must call
// Join before it reads what it decides by.
func (l *Link) Join(ctx context.Context) {
	h, ok := ctx.Value(hubKey{}).(*Hub)
	if ok && l.last.Load() != h {
		h.links.add(l)
		l.hubs.add(h)
		l.last.Store(h)
	}
}

// CheckHere reports a change that each node notices by itself.
func (l *Link) CheckHere() {
	for _, h := range all[*Hub](&l.hubs) {
		h.CheckHere()
	}
}

// RefreshHere is CheckHere without a known change. Clients keep their permissions if the check
// fails.
func (l *Link) RefreshHere() {
	for _, h := range all[*Hub](&l.hubs) {
		h.RefreshHere()
	}
}

// CheckUsersHere is CheckHere for a change of the users with some names.
func (l *Link) CheckUsersHere(names []string) {
	for _, h := range all[*Hub](&l.hubs) {
		h.CheckUsersHere(names)
	}
}

// TellOthers reports a change to the other nodes.
func (l *Link) TellOthers() {
	for _, h := range all[*Hub](&l.hubs) {
		h.TellOthers()
	}
}

// Close ends the links of a source that is closed.
func (l *Link) Close() {
	for _, h := range all[*Hub](&l.hubs) {
		h.links.remove(l)
	}
}

// LinkHandle has the links of the Authenticator that embeds it, and of the ones inside that. It has
// no exported method, since that would become part of the public API.
type LinkHandle struct{ links []*Link }

// NewLinkHandle returns the LinkHandle for some links.
func NewLinkHandle(links ...*Link) LinkHandle { return LinkHandle{links} }

func (h *LinkHandle) recheckLinks() []*Link { return h.links }

// LinksOf returns the links of those values that embed a LinkHandle.
func LinksOf(values ...any) (links []*Link) {
	for _, v := range values {
		if h, ok := v.(interface{ recheckLinks() []*Link }); ok {
			links = append(links, h.recheckLinks()...)
		}
	}
	return links
}

// ByName is embedded in a source that finds each user by its name alone, without a password.
type ByName struct{}

func (ByName) findsByName() {}

// FindsByName reports whether a source embeds ByName.
func FindsByName(source any) bool {
	_, ok := source.(interface{ findsByName() })
	return ok
}

// set is a set that may be used concurrently. It is not generic; see partsOf in package shoal.
type set struct {
	mu      sync.Mutex
	members map[any]struct{}
}

func (s *set) add(v any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.members == nil {
		s.members = make(map[any]struct{})
	}
	s.members[v] = struct{}{}
}

func (s *set) remove(v any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.members, v)
}

func all[T any](s *set) (list []T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for v := range s.members {
		list = append(list, v.(T))
	}
	return list
}
