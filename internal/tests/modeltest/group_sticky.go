package modeltest

import (
	"fmt"
	"maps"
)

// The model knows the active member of a sticky group once that has been the only connected member.
// It does not say which of several standbys becomes active.

// member is a session on one of its connections.
type member struct {
	*session
	on *connection
}

// isIn reports whether the member is still connected and subscribed.
func (x member) isIn(filter string) bool {
	return x.session != nil && x.conn == x.on && x.subscriptions[filter] != nil
}

// noteActiveMembers updates Model.active. It knows of none during a fault, with permissions that
// may be withdrawn, or with queues that may be full.
func (m *Model) noteActiveMembers() {
	o := m.options
	if !o.Sticky || o.Users || o.QueuedMessages > 0 || m.IsRecovering() {
		clear(m.active)
		return
	}
	maps.DeleteFunc(m.active, func(filter string, x member) bool { return !x.isIn(filter) })
	connected := make(map[string][]member)
	for _, s := range m.sessions {
		for filter, sub := range s.subscriptions {
			if sub.isShared() && (s.conn != nil || s.connecting) {
				connected[filter] = append(connected[filter], member{s, s.conn})
			}
		}
	}
	for filter, list := range connected {
		if len(list) == 1 && list[0].on != nil {
			m.active[filter] = list[0]
		}
	}
}

// checkSticky returns an error if s gets a message although the member that was active at its
// publication still is.
func (m *Model) checkSticky(g *groupMessage, s *session) error {
	x := g.active
	if !x.isIn(g.filter) || x != m.active[g.filter] || x.session == s || !x.on.takes(g.msg) {
		return nil
	}
	return fmt.Errorf("message for a standby: %s is the active member of %s", x.id, g.filter)
}
