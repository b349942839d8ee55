package engine

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// The authorization of a connected client is checked again in these cases: when its session is
// resumed, when it re-authenticates, when the Epoch changes, and, for its subscriptions, when a
// message is to be sent more than a minute after the last check. The broker sends nothing to the
// client until the check is complete. It ends connections and suspends subscriptions that are
// refused. auth_gate.go applies the result to the messages that wait, and auth_user.go spares a
// client the check after a change of another user.

// Access returns the access control.
func (b *Broker) Access() *access.Control { return &b.access }

// startChecks starts the goroutines that check sessions and logins again, until the broker stops.
func (b *Broker) startChecks() {
	funcs := &b.cfg.Access
	if funcs.Authorize != nil || funcs.Review != nil {
		b.wg.Go(b.runAuthorizationChecks)
	}
	if funcs.Review != nil {
		pool := b.access.NewPool(b.life, b.wg.Go)
		b.wg.Go(func() { b.reviews.Run(pool, b.conns.all, (*Conn).isReviewed, (*Conn).review) })
	}
	b.access.Start(b.life)
}

// maxPassSessions is the number of sessions above which no publisher waits for a access.CheckPass,
// because it would not end in time anyway.
const maxPassSessions = 50_000

func (b *Broker) awaitsPasses() bool {
	return b.access.HasAuthorizer() && b.sessions.records.Len() <= maxPassSessions
}

// awaitPass makes the acknowledgement of a broadcast wait for the end of the present pass.
func (b *Broker) awaitPass(a *ack.Pending) {
	if p := b.access.Epoch().Pass(); p.IsRunning() && b.awaitsPasses() {
		p.Hold(a)
	}
}

// runAuthorizationChecks checks the existing subscriptions after each change of permissions, the
// restricted ones once a minute, and those of checkAbsentLater, until the broker has drained.
func (b *Broker) runAuthorizationChecks() {
	pool := b.access.NewPool(b.life, b.wg.Go)
	tick := time.NewTicker(access.CacheTime)
	defer tick.Stop()
	for {
		var due iter.Seq[*Session]
		var pass *access.CheckPass
		select {
		case <-b.access.Epoch().Advanced():
			pass = b.access.Epoch().Pass()
			if names, isAll := b.access.Epoch().TakeDue(); isAll {
				due = b.allOutdated()
			} else {
				due = b.outdatedAfter(names)
			}
		case <-tick.C:
			due = b.sessions.dueForCheck((*Session).expireRestrictions,
				(*references).isCheckedAgain)
		case <-b.sessions.toCheck.Added():
			due = slices.Values(b.sessions.toCheck.Take())
		case ids := <-b.broadcasts.toCheck:
			due = b.stillOutdated(slices.Values(ids))
		case <-b.life.Done():
			return
		}
		running := new(sync.WaitGroup)
		for s := range due {
			if b.life.Err() != nil {
				return
			}
			pool.Run(running, func() {
				if c := s.beginCheck(); c != nil {
					c.checkAuthorization()
				} else {
					s.checkWoken()
				}
			})
		}
		if pass != nil {
			b.wg.Go(func() {
				running.Wait()
				pass.End()
			})
		}
	}
}

// dueForCheck returns the sessions that are due. Those of connected clients come first. It wakes
// one that hibernates only when it is next.
func (r *Sessions) dueForCheck(isDue func(*Session) bool, wakes func(*references) bool,
) iter.Seq[*Session] {
	var connected []*Session
	var absent []string
	r.mu.RLock()
	live := slices.Collect(maps.Values(r.live))
	for id, refs := range r.references {
		if wakes(refs) {
			absent = append(absent, id)
		}
	}
	r.mu.RUnlock()
	for _, s := range live {
		switch {
		case !isDue(s):
		case s.online.Load():
			connected = append(connected, s)
		default:
			absent = append(absent, s.clientID)
		}
	}
	return func(yield func(*Session) bool) {
		for _, s := range connected {
			if !yield(s) {
				return
			}
		}
		for _, id := range absent {
			if s := r.Wake(id); s != nil && !yield(s) {
				return
			}
		}
	}
}

// allOutdated returns the sessions that are checked after a change of
// permissions.
func (b *Broker) allOutdated() iter.Seq[*Session] {
	first := b.sessions.dueForCheck((*Session).needsCheck, (*references).isRestricted)
	checksAll := b.awaitsPasses()
	others := func(yield func(string) bool) {
		for id, head := range b.sessions.sleeping() {
			if (head.hasLogin || checksAll) && !yield(id) {
				return
			}
		}
	}
	return func(yield func(*Session) bool) {
		for s := range first {
			if !yield(s) {
				return
			}
		}
		b.stillOutdated(others)(yield)
	}
}

// stillOutdated is dueForCheck for those of some offline clients whose permissions are outdated.
func (b *Broker) stillOutdated(ids iter.Seq[string]) iter.Seq[*Session] {
	return func(yield func(*Session) bool) {
		for id := range ids {
			p := b.sessions.positionOf(id)
			if !p.mayCheck || p.rightsStamp == access.StampOf(b.access.Epoch().Now()) {
				continue
			}
			if s := b.sessions.Wake(id); s != nil && !yield(s) {
				return
			}
		}
	}
}

// isAuthorized reports whether the session's subscriptions were authorized recently, and since the
// last change or re-authentication. The caller holds the session's lock.
func (c *Conn) isAuthorized(now int64) bool {
	return !c.areRightsOutdated() &&
		(now < c.check.until || c.local != nil || !c.s.isChecked())
}

// areRightsOutdated reports whether the client's permissions may have changed since the last check.
// The caller holds the session's lock.
func (c *Conn) areRightsOutdated() bool {
	return c.local == nil && (c.check.who != c.who.Load() ||
		c.check.epoch != c.b.access.Epoch().Now() && !c.renewRights())
}

// setAuthorized records that the subscriptions were checked for who. epoch is the Epoch before the
// check. The caller holds the session's lock.
func (c *Conn) setAuthorized(epoch uint32, who *identity) {
	c.check.epoch, c.check.who = epoch, who
	c.s.rightsStamp = access.StampOf(epoch)
	c.check.until = c.b.Nano() + int64(access.CacheTime)
}

// needsCheck reports whether the session has to be checked after a change of permissions. That of a
// client that has not connected to this process is checked when a message comes for it.
func (s *Session) needsCheck() bool {
	s.lock()
	defer s.unlock()
	c := s.conn
	if c == nil {
		isKnown := s.restrictions != nil || s.hasLogin() || s.isProtected()
		return isKnown && s.subs.Len() > 0 && s.system == nil
	}
	return !c.check.checking && c.areRightsOutdated()
}

// isRestricted is a part of needsCheck for a session that hibernates. allOutdated has the rest.
func (refs *references) isRestricted() bool { return refs.restrictions != nil }

// beginCheck returns the connection that the caller must check, or nil if there is nothing to
// check.
func (s *Session) beginCheck() *Conn {
	s.lock()
	defer s.unlock()
	c := s.conn
	if c == nil || c.check.checking {
		return nil
	}
	s.checkDue = false // the client has returned since checkAbsentLater
	c.check.checking = true
	return c
}

// checkLater starts a goroutine that checks the subscriptions and then sends the waiting
// messages. The caller holds the session's lock.
func (c *Conn) checkLater() {
	if !c.check.checking {
		c.check.checking = true
		c.b.wg.Go(c.checkAuthorization)
	}
}

// checkAuthorization checks the client's subscriptions. It repeats this if permissions change
// meanwhile, and then sends the waiting messages.
func (c *Conn) checkAuthorization() {
	s := c.s
	var ambiguous ambiguousCheck
	for {
		s.lock()
		if s.conn != c || c.isAuthorized(s.b.Nano()) || ambiguous.mayPause(s) {
			c.check.checking = false
			if s.conn == c {
				s.mark(dueSend)
			}
			s.unlock()
			return
		}
		last := c.check
		s.unlock()
		epoch, err := s.b.access.Epoch().Await(c.context())
		if err != nil {
			return // the connection ends
		}
		who := c.who.Load()
		isOutdated := last.epoch != epoch || last.who != who
		if isOutdated && !c.review(c.context()) {
			return // deliveryCheck.checking remains set, so that nothing more is sent
		}
		changed := isOutdated &&
			(last.who != who || !s.b.access.Epoch().IsOnlyRefreshedSince(last.epoch))
		result, answered := c.rightsNow(epoch, who.principal, changed)
		ambiguous.note(c, result, answered)
		if ambiguous.isSet || changed && !answered { // neither sending nor dropping would be right
			if !syncx.Sleep(c.context(), access.CheckRetryInterval) {
				return
			}
			continue
		}
		s.lock()
		if s.conn == c { // otherwise the next connection has a check of its own
			s.applyRights(result)
			c.setAuthorized(epoch, who)
		}
		s.unlock()
	}
}

// rightsNow asks the Authorizer about the subscriptions. Those for which it does not decide are
// neither allowed nor denied, so that its previous answer remains; answered is false then.
func (c *Conn) rightsNow(epoch uint32, p *access.Principal, changed bool,
) (_ checkResult, answered bool) {
	timeout := c.b.limits.Load().ConnectTimeout
	if !changed {
		timeout = min(timeout, recheckTimeout)
	}
	ctx, cancel := context.WithTimeout(c.context(), timeout)
	defer cancel()
	return c.s.askRights(ctx, epoch, p, nil)
}

// recheckTimeout is how long messages wait for the Authorizer if permissions have not changed.
const recheckTimeout = time.Second

// askRights asks the Authorizer what p may do with the subscriptions of the session, and reports
// whether it has decided about all. If asks is not nil, the subscriptions for which it returns
// false are allowed without a question; it is called with s.mu held. The caller holds no lock.
func (s *Session) askRights(ctx context.Context, epoch uint32, p *access.Principal,
	asks func(*Subscription) bool,
) (_ checkResult, answered bool) {
	b := s.b
	r := checkResult{epoch: epoch, allowed: make(map[*Subscription]access.Restriction)}
	if naming.IsReserved(s.clientID) {
		return r, true
	}
	var subs []*Subscription
	s.lock()
	for sub := range s.subs.All() {
		switch {
		case !b.access.HasAuthorizer() && !sub.mayBeClosed():
		case asks == nil || asks(sub):
			subs = append(subs, sub)
		default:
			r.allowed[sub] = access.Restriction{}
		}
	}
	s.unlock()
	answered = true
	for _, sub := range subs {
		var restriction access.Restriction
		request := b.access.SubscribeRequest(s.clientID, p, sub.filter, sub.qos, &restriction)
		switch err := b.access.Ask(ctx, &request); {
		case err == nil:
			r.allowed[sub] = restriction
		case access.IsUndecided(ctx, err):
			answered = false
			r.isAmbiguous = r.isAmbiguous || errors.Is(err, errs.ErrAmbiguous)
		default:
			r.denied = append(r.denied, sub)
			s.recordRefusal(sub.filter, errs.ReasonCodeOf(err, packets.NotAuthorized), err)
		}
	}
	return r, answered
}

// authorizeResumed suspends subscriptions of a session that is about to be resumed, if the client
// does not have the right to them. It ends those of another mount point, which the client could not
// even unsubscribe from. If the Authorizer does not decide, the CONNECT is refused, and the session
// keeps its messages. The connection is not attached to the session yet.
func (c *Conn) authorizeResumed(ctx context.Context, s *Session) error {
	r, answered := s.askRights(ctx, c.check.epoch, c.principal, nil)
	if !answered {
		return &errs.Error{
			ReasonCode: packets.ServerUnavailable,
			Reason:     "the permissions for the session's subscriptions cannot be checked now; connect again",
		}
	}
	outside := s.outside(c.mount, c.principal)
	s.lock()
	defer s.unlock()
	s.revoke(outside)
	s.applyRights(r)
	return nil
}

// revoke ends subscriptions that still exist, and drops the messages in memory that are queued only
// for them. The caller holds s.mu, and marks dueSend afterwards.
func (s *Session) revoke(denied []*Subscription) {
	if len(denied) == 0 {
		return
	}
	for _, sub := range denied {
		s.setRight(sub, access.Suspension)
	}
	s.dropUnchecked()
	s.dropDenied()
	for _, sub := range denied {
		if s.subs.Get(sub.filter) == sub {
			s.endSubscription(sub)
		}
	}
}

// publisherMayRetain reports whether the publisher of a retained message still has the right to
// publish it. That is so without WithRetainedRights, and while the Authorizer cannot decide.
func (b *Broker) publisherMayRetain(batch *Batch, m *core.Message) bool {
	if !b.cfg.Compatibility.RetainedRights || !b.access.HasAuthorizer() || m.Publisher == "" {
		return true
	}
	who := b.creatorOf(m.Publisher)
	if !who.Known {
		return true
	}
	batch.Flush()
	ctx, cancel := context.WithTimeout(b.life, routes.SubscribeTimeout)
	defer cancel()
	err := b.access.Authorize(ctx, &access.Request{
		ClientID: m.Publisher, Principal: access.StoredPrincipal(who.Name),
		Action: access.ActionPublish, Topic: m.TopicName, QoS: m.QoS, Retain: true,
	})
	isRefused := access.IsRefused(ctx, err)
	if isRefused {
		b.drops.Drop(metrics.DroppedEvent{
			ClientID: m.Publisher, TopicName: m.TopicName, QoS: m.QoS,
			Reason: metrics.DropNotAuthorized,
		})
	}
	return !isRefused
}
