package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// The broker itself closes three kinds of subscriptions to all clients without a rule that names
// them: a shared group that has the application or a bridge as a member, the notices of dead
// letters and the presence of the tenants' clients, and, where there are rules, a group that
// refuses publishers when it is full.
//
// Other nodes learn of a group of the application from a route to which nobody publishes. The
// clients that were members before are checked again, and so are suspended (auth_suspend.go).

// ownGroupPrefix, followed by "$share/…", is the filter of that route.
const ownGroupPrefix = ReservedPrefix + "own-group/"

// mayBeClosed reports whether a subscription needs a check on a broker without an Authorizer.
func (sub *Subscription) mayBeClosed() bool {
	return sub.shared || access.MayBePrivate(sub.filter)
}

// readsPrivateHistory reports whether a reader of a stream may meet topics that need a rule. Each
// of its messages must then be decided, even without an Authorizer. The caller holds s.mu.
func (s *Session) readsPrivateHistory() bool {
	return slices.ContainsFunc(s.readExtras().readers, func(sub *Subscription) bool {
		return access.MayBePrivate(s.b.access.TopicsOf(sub.filter))
	})
}

// isNeverAllowed reports whether no client may read an entry, since there are no rules. A session
// that was restored takes such a message until its client returns. Removing it then is no loss.
func (b *Broker) isNeverAllowed(e *core.Entry) bool {
	return !b.access.HasAuthorizer() && access.IsPrivateGroup(e.Msg.TopicName)
}

// isChecked reports whether permissions limit what the session gets. The caller holds
// s.mu.
func (s *Session) isChecked() bool { return s.b.access.HasAuthorizer() || s.restrictions != nil }

// isOwnGroup reports whether the application or a bridge, on any node, is a member of "$share/…".
func (b *Broker) isOwnGroup(name string) bool {
	b.groups.mu.Lock()
	isHere := b.groups.own[name] > 0
	b.groups.mu.Unlock()
	cl := b.cluster
	return isHere || cl != nil && slices.ContainsFunc(cl.OtherMembers(), func(node string) bool {
		return cl.State().HasRoute(node, ownGroupPrefix+name)
	})
}

// countOwnMember counts one more subscription of the application or a bridge in a group, or one
// less.
func (b *Broker) countOwnMember(name string, n int) {
	b.groups.mu.Lock()
	b.groups.own[name] += n
	if b.groups.own[name] == 0 {
		delete(b.groups.own, name)
	}
	b.groups.mu.Unlock()
	b.cluster.countRoute(ownGroupPrefix+name, n)
	b.GroupChanged(name)
}

// GroupChanged is called when the members of "$share/…" have changed on any node. It does not wait.
func (b *Broker) GroupChanged(name string) { b.groups.changed.Add(name) }

// checkOwnGroups has the connected clients checked in each group that the application has just
// joined. An offline client is checked when it returns.
func (b *Broker) checkOwnGroups() {
	for b.groups.changed.Wait(b.life) {
		for _, name := range b.groups.changed.Take() {
			g := b.groups.Get(name)
			if g == nil {
				continue
			}
			wasOwn := g.isOwn
			g.isOwn = b.isOwnGroup(name)
			if wasOwn || !g.isOwn {
				continue
			}
			for _, m := range g.members.All() {
				if !m.isOwn() {
					m.s.Visit(m.s.outdateRights)
				}
			}
		}
	}
}

// isOwn reports whether the subscription is one of the application or of a
// bridge.
func (sub *Subscription) isOwn() bool { return sub.s == nil || naming.IsReserved(sub.s.clientID) }
