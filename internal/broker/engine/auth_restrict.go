package engine

import (
	"github.com/shoalmq/shoal/internal/broker/access"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// An Authorizer may accept a subscription for only some of its topics. It then returns rules, which
// the session applies to each message before it takes it. So a message that the client must not
// read needs no space in its queue, and a shared group gives it to another member.
//
// Rules are not stored. A session that has none, because it was restored or has moved, or whose
// rules are outdated, takes all messages; see auth_absent.go.

// grantOf returns what the last check allows a subscription. The caller holds s.mu.
func (s *Session) grantOf(sub *Subscription) access.Grant {
	g := sub.grant()
	g.Restriction = s.restrictionOf(sub)
	return g
}

// restrictionOf returns which topics a subscription gets. A bridge may read all of them, but may
// leave some to another of its queues. The caller holds s.mu.
func (s *Session) restrictionOf(sub *Subscription) access.Restriction {
	if q := s.bridge(); q != nil {
		return q.restrictionOf(sub.filter)
	}
	return s.restrictions.Of(sub.filter)
}

// grants returns the present decisions about all subscriptions. The caller holds s.mu.
func (s *Session) grants(mount string) *access.Grants {
	list := make([]access.Grant, 0, s.subs.Len())
	for sub := range s.subs.All() {
		list = append(list, s.grantOf(sub))
	}
	return s.newGrants(mount, list)
}

func (s *Session) newGrants(mount string, list []access.Grant) *access.Grants {
	if !s.isChecked() && !s.readsPrivateHistory() {
		return nil
	}
	return access.NewGrants(mount, list)
}

// isGranted reports whether the last check lets a subscription get a message. A publisher is
// refused only for such a subscription. It asks the two parts of the Grant, because building that
// for each delivery costs a tenth more. The caller holds s.mu.
func (s *Session) isGranted(sub *Subscription, m access.GrantedMessage) bool {
	return !sub.excludes(m.Publisher) && s.restrictionOf(sub).Allows(m.Topic)
}

// takesFor reports whether the session takes a message for a subscription. Since that was found,
// the client may have unsubscribed [MQTT-3.10.4-2]. The caller holds s.mu.
func (s *Session) takesFor(sub *Subscription, m access.GrantedMessage) bool {
	switch {
	case s.hasEnded(sub):
		return false
	case s.isGranted(sub, m):
		return true
	}
	return s.bridge() == nil && s.areRightsOutdated() && !sub.excludes(m.Publisher)
}

// hasEnded reports whether a subscription has ended, or the one that has replaced it. The caller
// holds s.mu.
func (s *Session) hasEnded(sub *Subscription) bool {
	return sub.ended || s.restrictions != nil && s.subs.Get(sub.filter) == nil
}

// takes is takesFor for the routed message, which No Local does not exclude. The caller holds s.mu.
func (s *Session) takes(sub *Subscription, r *Routed) bool {
	return !sub.ended && s.restrictions == nil && s.system == nil ||
		s.takesRestricted(sub, r.forRights())
}

// takesRestricted is the rare part of takes, so that the rest is inlined. If sub has changed since
// it was found, another subscription may have taken its place.
func (s *Session) takesRestricted(sub *Subscription, m access.GrantedMessage) bool {
	if s.takesFor(sub, m) {
		return true
	}
	if sub.shared || s.b.cfg.PerSubscription && !s.hasEnded(sub) {
		return false
	}
	return s.subs.AnyOverlaps(m.Topic, func(other *Subscription) bool {
		return !other.shared && s.takesFor(other, m)
	})
}

// denies reports whether the permissions of a subscription keep a message from it. The caller holds
// no lock.
func (sub *Subscription) denies(m access.GrantedMessage) bool {
	s := sub.s
	if s == nil {
		return false
	}
	s.lock()
	defer s.unlock()
	return s.restrictions != nil && !s.takesFor(sub, m)
}

// checkResult is what the Authorizer has said about the subscriptions of a session.
type checkResult struct {
	epoch   uint32 // the Epoch before it was asked
	denied  []*Subscription
	allowed map[*Subscription]access.Restriction
	isGuess bool // see guessRights
	// isAmbiguous says that an answer may mean that the user was deleted; see auth_ambiguous.go.
	isAmbiguous bool
}

// applyRights is setRights for a client that is connected or connecting. The caller holds s.mu, and
// marks dueSend afterwards.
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
	covered := 0
	set := func(sub *Subscription, restriction access.Restriction) {
		if s.subs.Get(sub.filter) == sub {
			s.setRight(sub, restriction)
			covered++
		}
	}
	for sub, restriction := range r.allowed {
		set(sub, restriction)
	}
	for _, sub := range r.denied {
		set(sub, access.Suspension)
	}
	s.restrictions = s.restrictions.Checked() // a new value tells checkAbsent of the change
	if covered == s.subs.Len() {              // an operator may have added one meanwhile
		s.rightsStamp = access.StampOf(r.epoch)
	}
	if s.refusing() != nil || s.shares > 0 {
		s.b.system.full.RenewReport()
	}
}

// dropDenied is called when the permissions of a client have changed that is connected or
// connecting. It sets the gate. It also frees the space of the denied messages in memory at once,
// and does not let their groups wait for this client. The caller holds s.mu, and marks dueSend
// afterwards.
func (s *Session) dropDenied() {
	s.setGate()
	if s.restrictions == nil || s.queue.Len() == 0 {
		return
	}
	grants := s.grants("")
	s.removeDenied(func(e *core.Entry) bool {
		return e.IsDroppable() && grants.Decide(e) == core.Denied
	})
}

// Denies reports whether the group has a member on this node that may not read a topic.
func (g *Group) Denies(topic string) bool {
	return g.members.Any(func(m *Subscription) bool {
		return m.denies(access.GrantedMessage{Topic: topic})
	})
}
