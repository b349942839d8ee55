package engine

import (
	"errors"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
)

// A subscription that is no longer allowed is suspended, because MQTT cannot tell a client that it
// has ended. It has a Restriction that allows no topic (auth_restrict.go), and a shared one leaves
// its group. It is checked like any other, and once a minute, and works again when it is allowed.
//
// The suspension is stored with the subscription, because the Authorizer may be unable to decide
// about an offline client after a restart or a failover. Such a client may miss messages although
// its right is back, so its session is marked as after a loss.
//
// With Compatibility.EndDeniedSubscriptions, it ends instead (applyRights, revokeIfRefused). That
// cannot be undone, so it is only suspended while the client is offline.

// checkRestored is called when a session is complete after a restart or a failover. No message
// would start the check of a member that has left its group, or of a queue that refuses. The caller
// holds s.mu.
func (s *Session) checkRestored() {
	if s.restrictions != nil || s.isProtected() && s.b.access.HasAuthorizer() {
		s.checkAbsentLater()
	}
}

// setRight gives a subscription a Restriction, which may be suspension, unless it has ended or was
// replaced. The caller holds s.mu.
func (s *Session) setRight(sub *Subscription, r access.Restriction) {
	if s.subs.Get(sub.filter) != sub || !s.phase.Lives() {
		return
	}
	changes := r.IsSuspension() != s.restrictions.Suspends(sub.filter)
	s.restrictions = s.restrictions.With(sub.filter, r)
	if !changes {
		return
	}
	s.logSubscription(sub)
	s.storeSoon()
	if sub.shared {
		s.updateMember(sub)
	}
}

// updateMember lets a shared subscription leave its group or return to it, after its suspension has
// started or ended. The caller holds s.mu.
func (s *Session) updateMember(sub *Subscription) {
	if s.restrictions.Suspends(sub.filter) {
		s.b.leave(sub)
	} else {
		s.b.join(sub, nil)
	}
	s.b.cluster.refreshRoute(sub.filter)
	s.reviewProtection()
}

// deniedError is a refusal of the Authorizer, as opposed to one of an interceptor.
type deniedError struct{ error }

func (e deniedError) Unwrap() error { return e.error }

// revokeIfRefused suspends an existing subscription when the client has subscribed to the same
// filter again and was refused with Not authorized. If an interceptor has refused it, it ends,
// since later checks ask only the Authorizer.
func (c *Conn) revokeIfRefused(filter string, err error) {
	if errs.ReasonCodeOf(err, packets.UnspecifiedError) != packets.NotAuthorized {
		return
	}
	denied := errors.As(err, new(deniedError))
	s := c.s
	s.lock()
	defer s.unlock()
	old := s.subs.Get(filter)
	if old == nil {
		return
	}
	if denied && !c.b.cfg.Compatibility.EndDeniedSubscriptions {
		s.setRight(old, access.Suspension)
		s.dropDenied()
	} else {
		s.revoke([]*Subscription{old})
	}
	s.sendNow(c.b.Nano())
}

// expireRestrictions reports whether the session is checked once a minute, and makes that check
// due. Otherwise a check starts when a message is to be sent, and such a session may never get one.
func (s *Session) expireRestrictions() bool {
	s.lock()
	defer s.unlock()
	c := s.conn
	if c == nil {
		return (&references{restrictions: s.restrictions, extras: s.extras}).isCheckedAgain()
	}
	if s.restrictions == nil {
		return false
	}
	c.check.until = 0
	return true
}

// isCheckedAgain is expireRestrictions for the session of an offline client.
func (refs *references) isCheckedAgain() bool {
	return refs.restrictions.SuspendsAny() || refs.extras != nil && refs.extras.firstUnchecked != 0
}
