package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/broker/rights"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// An Authorizer may accept a subscription for only some of its topics. It then returns rules, which
// the session applies to each message before it takes it. So a message that the client must not
// read needs no room in its queue, and a shared group gives it to another member.
//
// Rules are not stored. A session that has none, because it was restored or has moved, or whose
// rules are outdated, takes all messages; see auth_absent.go.

// restrictions has the Restrictions of a session. It is guarded by the session's lock.
type restrictions struct {
	byFilter map[string]rights.Restriction
}

// restrictionOf returns the Restriction of the subscription with a filter. The caller holds s.mu.
func (s *Session) restrictionOf(filter string) rights.Restriction {
	if s.restrictions == nil {
		return rights.Restriction{}
	}
	return s.restrictions.byFilter[filter]
}

// mayRead reports whether the session takes a message for its subscription with a filter. The
// caller holds s.mu.
func (s *Session) mayRead(filter, topic string) bool {
	r := s.restrictions
	// A subscription that was replaced is not marked as ended when its successor ends.
	return r == nil || s.subs.Get(filter) != nil &&
		(r.byFilter[filter].Allows(topic) || s.areRightsOutdated())
}

// restrict sets the Restriction of the subscription with a filter. The caller holds s.mu.
func (s *Session) restrict(filter string, r rights.Restriction) {
	if !r.HasRules() {
		if s.restrictions != nil {
			delete(s.restrictions.byFilter, filter)
		}
		return
	}
	if s.restrictions == nil {
		s.restrictions = &restrictions{byFilter: make(map[string]rights.Restriction)}
	}
	s.restrictions.byFilter[filter] = r
}

// checkResult is what the Authorizer has said about the subscriptions of a session.
type checkResult struct {
	epoch   uint32 // the value of rightsEpoch before it was asked
	denied  []*Subscription
	allowed map[*Subscription]rights.Restriction
}

// applyRights is setRights for a client that is connected or connecting. The caller holds s.mu, and
// calls sendQueued afterwards.
func (s *Session) applyRights(r checkResult) {
	s.setRights(r)
	s.dropUnchecked()
	s.dropDenied()
	if s.b.cfg.Compatibility.EndDeniedSubscriptions {
		s.revoke(r.denied)
	}
}

// setRights suspends the subscriptions that are denied, and restricts the others. The caller holds
// s.mu.
func (s *Session) setRights(r checkResult) {
	if old := s.restrictions; old != nil { // a new value tells checkAbsent of the change
		s.restrictions = &restrictions{byFilter: old.byFilter}
	}
	covered := 0
	set := func(sub *Subscription, restriction rights.Restriction) {
		if s.subs.Get(sub.filter) == sub {
			s.setRight(sub, restriction)
			covered++
		}
	}
	for sub, restriction := range r.allowed {
		set(sub, restriction)
	}
	for _, sub := range r.denied {
		set(sub, rights.Suspension)
	}
	if s.restrictions != nil && len(s.restrictions.byFilter) == 0 {
		s.restrictions = nil
	}
	if covered == s.subs.Len() { // an operator may have added one meanwhile
		s.rightsStamp = stampOf(r.epoch)
	}
}

// dropDenied is called when the rights of a client have changed that is connected or connecting. It
// sets the gate. It also frees the room of the denied messages in memory at once, and does not let
// their groups wait for this client. The caller holds s.mu, and calls sendQueued afterwards.
func (s *Session) dropDenied() {
	s.setGate()
	if s.restrictions == nil || s.queue.Len() == 0 {
		return
	}
	grants := s.grants()
	s.removeDenied(func(e *core.Entry) bool {
		return e.IsDroppable() && grants.decide(e) == core.Denied
	})
}

// Denies reports whether the group has a member on this node that may not read a topic.
func (g *Group) Denies(topic string) (denies bool) {
	g.mu.Lock()
	members := slices.Clone(g.members)
	g.mu.Unlock()
	for _, m := range members {
		if m.s != nil && !denies {
			m.s.Visit(func() { denies = m.s.restrictions != nil && !m.s.mayRead(m.filter, topic) })
		}
	}
	return denies
}
