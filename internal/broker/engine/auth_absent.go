package engine

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/fanout"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A client does not get what was published while its subscription was denied, even if the right is
// back when it returns. So the subscriptions of offline clients are checked too.
//
// Routing cannot wait for the Authorizer. While its permissions are outdated, a session takes all
// messages, and notes the first one. That message starts a check, which then removes the denied
// ones among them. Older messages stay, because the right may be back when the client returns. A
// session that was restored has outdated permissions.
//
// A broadcast waits in its list, and is decided by the first check after it. Each broadcast has the
// outdated permissions of its sessions checked, for which they need not take it. A session takes
// its broadcasts only if that check would otherwise change an earlier decision, or if one is
// denied. Nothing else stores these decisions. So a broadcast that is left after a restart or a
// failover counts as an older message, for which only a stored suspension matters. A
// access.CheckPass lets the checks come before the next change of permissions.
//
// None of this is needed to keep a message from a client that may not read it; see auth_gate.go.

// areRightsOutdated reports whether permissions may have changed since the session's subscriptions
// were checked. The caller holds s.mu.
func (s *Session) areRightsOutdated() bool {
	if c := s.conn; c != nil {
		return c.areRightsOutdated()
	}
	return !s.rightsStamp.IsValid(s.b.access.Epoch().Now())
}

// withRightsOf calls fn with the permissions counting as valid, if they were checked after a
// broadcast or in its epoch, or if another process has routed it. The caller holds s.mu.
func (s *Session) withRightsOf(bc *fanout.Broadcast, fn func()) {
	epoch, isRoutedHere := bc.RightsEpoch.Get()
	s.withRights(!isRoutedHere || s.rightsStamp.IsSince(epoch, s.b.access.Epoch().Now()), fn)
}

// withRights calls fn. If areValid is set, the permissions count as valid meanwhile, even if a new
// epoch starts, which s.mu does not prevent. The caller holds s.mu.
func (s *Session) withRights(areValid bool, fn func()) {
	stamp := s.rightsStamp
	if areValid {
		s.rightsStamp = access.AnyEpoch
	}
	fn()
	s.rightsStamp = stamp
}

// changesMissed reports whether new permissions decide otherwise about a broadcast that the session
// has missed. The caller holds s.mu.
func (s *Session) changesMissed(r checkResult) bool {
	q := &s.b.broadcasts
	q.mu.RLock()
	defer q.mu.RUnlock()
	for sub := range s.subs.All() {
		old := s.restrictions.Of(sub.filter)
		now, isAllowed := r.allowed[sub]
		if !isAllowed {
			now = access.Suspension
		}
		if !old.HasRules() && !now.HasRules() {
			continue
		}
		for topic := range q.list.Matching(sub.filter, s.lastBroadcast) {
			if old.Allows(topic) != now.Allows(topic) {
				return true
			}
		}
	}
	return false
}

// deniedClients returns the ClientIDs of the sessions that lie before one of some broadcasts, and
// whose subscription matches it but is denied its topic.
func (b *Broker) deniedClients(list []*fanout.Broadcast) iter.Seq[string] {
	lastOf := lastByTopic(list)
	r := &b.sessions
	byFilter := make(map[string][]string)
	for topic := range lastOf {
		for _, filter := range r.absent.MatchingFilters(topic) {
			byFilter[filter] = append(byFilter[filter], topic)
		}
	}
	isDenied := func(p chunks.Pair) bool {
		position := r.positionOf(p.Member).lastBroadcast
		return slices.ContainsFunc(byFilter[p.Filter], func(topic string) bool {
			return position < lastOf[topic] && !r.isGranted(p, access.GrantedMessage{Topic: topic})
		})
	}
	return func(yield func(string) bool) {
		for filter := range byFilter {
			for p := range r.absent.Members(filter) {
				if !r.sleepsUnrestricted(p.Member) && isDenied(p) && !yield(p.Member) {
					return
				}
			}
		}
	}
}

// outdateRights is called for a subscription that the last check does not cover. The caller holds
// s.mu.
func (s *Session) outdateRights() {
	s.rightsStamp = 0
	if c := s.conn; c != nil && c.local == nil {
		c.outdateRights()
		c.checkLater()
	}
}

// noteUnchecked is called for each new entry if there is an Authorizer. The caller holds s.mu.
func (s *Session) noteUnchecked(e *core.Entry) {
	if !s.areRightsOutdated() || s.system != nil || s.subs.Len() == 0 {
		return
	}
	if s.conn == nil && !s.mayCheckAbsent() {
		return
	}
	if extras := s.ensureExtras(); extras.firstUnchecked == 0 {
		extras.firstUnchecked = e.Seq
	}
	s.checkAbsentLater()
}

// mayCheckAbsent reports whether a check could change anything. The caller holds s.mu.
func (s *Session) mayCheckAbsent() bool {
	mayFind := s.b.access.FindsPrincipals() && s.creator.get().Known
	return mayFind || s.restrictions != nil || s.hasLogin()
}

// nameToFind returns the StoredName of the offline client's principal. The caller holds s.mu.
func (s *Session) nameToFind() (name string, isKnown bool) {
	if f := s.lastConn; f != nil && f.findAs != nil {
		return *f.findAs, true
	}
	creator := s.creator.get()
	return creator.Name, creator.Known
}

// dropUnchecked removes the denied messages that the session has taken while its permissions were
// outdated. The caller holds s.mu.
func (s *Session) dropUnchecked() {
	first := s.readExtras().firstUnchecked
	if first == 0 {
		return
	}
	s.extras.firstUnchecked = 0
	s.releaseExtras()
	if s.restrictions == nil {
		return
	}
	grants := s.grants("")
	isDenied := func(e *core.Entry) bool {
		return e.Seq >= first && e.IsDroppable() && grants.Decide(e) == core.Denied
	}
	s.removeDenied(isDenied)
	s.replays.DropQueued(&s.queue.Session, isDenied, s.reportDenied)
	s.storeSoon() // after a crash, nothing would tell these messages from older ones
	s.queue.startSweep(&sweeps.Sweep{
		Kind: sweeps.Unchecked, Next: first,
		Reason: metrics.DropNotAuthorized, Cause: limits.Cause{Limit: limits.CauseAccessRules},
		Decide: func(e *core.Entry) sweeps.Fate {
			switch {
			case !isDenied(e):
				return sweeps.Keep
			case s.goesToGroup(e):
				return sweeps.Redeliver
			}
			return sweeps.Drop
		},
	})
}

// checkAbsentLater has checkAbsent called soon, if the client is offline. The caller holds s.mu.
func (s *Session) checkAbsentLater() {
	if s.conn == nil && !s.checkDue {
		s.checkDue = true
		s.b.sessions.toCheck.Add(s)
	}
}

// checkAbsent asks the Authorizer about the subscriptions of an offline client. If it gets no
// answer, the next message or the next minute starts another check. The caller holds no lock.
func (s *Session) checkAbsent() {
	s = s.lockLive()
	if s == nil {
		return
	}
	s.checkDue = true // it stays live
	old, stamp := s.restrictions, s.rightsStamp
	last := s.lastPrincipal()
	name, hasName := s.nameToFind()
	absent := s.conn == nil
	s.unlock()
	var r checkResult
	var answered bool
	if absent {
		r, answered = s.askForAbsent(last, name, hasName)
	}
	s.lock()
	if answered && s.conn == nil && s.phase == PhaseOwned && s.restrictions == old &&
		s.rightsStamp == stamp {
		s.applyToAbsent(r)
	}
	s.checkDue = false
	if answered && s.phase == PhaseOwned && s.readExtras().firstUnchecked != 0 {
		s.checkAbsentLater() // rights have changed again
	}
	s.unlock()
	// A group does not wake a member that has left it. Without an answer, a message that comes back
	// would start the next check at once.
	if answered && old != nil {
		s.redeliverGroups()
	}
}

// checkWoken is checkAbsent for a session that may have been woken only for the check.
func (s *Session) checkWoken() {
	_ = s.place.AwaitRead(s.b.life) // otherwise the check has no effect
	s.checkAbsent()
	if s.inAbsent.Load() {
		s.sleep()
	}
}

// finishAbsentChecks waits up to CloseTimeout for the checks of the sessions with unchecked
// messages. Shutdown calls it, because afterwards nothing tells these messages from older ones.
func (b *Broker) finishAbsentChecks(ctx context.Context) {
	if !b.access.HasAuthorizer() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, CloseTimeout)
	defer cancel()
	for _, s := range b.sessions.allLive() {
		for s.awaitsCheck() && b.Serving() {
			if !syncx.Sleep(ctx, time.Millisecond) {
				return
			}
		}
	}
}

// awaitsCheck reports whether a check of unchecked messages is due or running.
func (s *Session) awaitsCheck() bool {
	s.lock()
	defer s.unlock()
	return s.checkDue && s.readExtras().firstUnchecked != 0
}

// applyToAbsent applies permissions, unless they are outdated already. The caller holds
// s.mu.
func (s *Session) applyToAbsent(r checkResult) {
	if r.epoch != s.b.access.Epoch().Now() {
		return
	}
	if s.lags() && s.changesMissed(r) {
		s.takeMissed()
	}
	s.setRights(r)
	if r.isGuess && len(r.denied) > 0 {
		s.markLoss() // the right may be back, and nobody can find that out
	}
	s.dropUnchecked()
}

// askForAbsent returns the permissions of an offline client. last is the principal of its
// last connection, or nil. name and hasName are the results of nameToFind.
func (s *Session) askForAbsent(last *access.Principal, name string, hasName bool,
) (_ checkResult, answered bool) {
	b := s.b
	ctx, cancel := context.WithTimeout(b.life, b.limits.Load().ConnectTimeout)
	defer cancel()
	epoch, err := b.access.Epoch().Await(ctx)
	if err != nil {
		return checkResult{}, false
	}
	if last != nil {
		r, answered := s.askRights(ctx, epoch, last, nil)
		// A login that has ended is denied everything, but the client may return with a new one.
		if !answered || len(r.denied) == 0 || !access.IsRefused(ctx, b.access.Review(ctx, last)) {
			return r, answered
		}
	}
	if !hasName {
		return s.guessRights(ctx, epoch, nil)
	}
	named := access.StoredPrincipal(name)
	switch found, err := b.access.FindPrincipal(ctx, s.clientID, named); {
	case err == nil:
		return s.askRights(ctx, epoch, found, nil)
	case access.IsUndecided(ctx, err):
		return checkResult{}, false
	}
	return s.guessRights(ctx, epoch, named)
}

// guessRights is askRights for a principal that has only a name, or is nil. The name alone may lack
// permissions that the client has. So the answer can end a suspension, but start none.
func (s *Session) guessRights(ctx context.Context, epoch uint32, named *access.Principal,
) (_ checkResult, answered bool) {
	r, answered := s.askRights(ctx, epoch, named, func(sub *Subscription) bool {
		return named != nil && s.restrictions.Suspends(sub.filter)
	})
	for sub := range r.allowed {
		r.allowed[sub] = access.Restriction{}
	}
	r.isGuess = true
	return r, answered
}

// lastPrincipal returns the principal of the present or the last connection, or nil if that was not
// to this process. The caller holds s.mu.
func (s *Session) lastPrincipal() *access.Principal {
	switch {
	case s.conn != nil:
		return s.conn.who.Load().principal
	case s.lastConn != nil:
		return s.lastConn.principal
	}
	return nil
}

// hasLogin reports whether the client has connected to this process, and its principal is known or
// can be found. The caller holds s.mu.
func (s *Session) hasLogin() bool {
	return s.lastPrincipal() != nil || s.lastConn != nil && s.lastConn.findAs != nil
}
