package engine

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A sticky group has one active member, and the others are standbys; fsm/route_active.go says which
// one is active. If that member hangs, it blocks the group. So the broker closes the connection of
// a member that has messages of the group, and has acknowledged nothing for Limits.StickyTimeout.
// What follows is the same as for any member that leaves: a standby becomes active, and gets also
// the QoS 1 messages that were in flight. A member without a standby stays connected, since it may
// recover.

const reasonStickyTimeout = "the client acknowledges nothing, so a standby of its group replaces it"

// stickyMember is the connection of a member of a sticky group.
type stickyMember struct {
	group string
	conn  *Conn
}

// silence is the time for which a member has acknowledged nothing, although it has messages.
type silence struct {
	total uint32 // of its acknowledgements
	// length is the sum of the intervals between the checks. It leaves out a pause of this process,
	// in which no acknowledgement could be read.
	length  time.Duration
	timeout time.Duration
}

// watchStickyMembers replaces the members of sticky groups that hang, until the broker stops.
func (b *Broker) watchStickyMembers() {
	if !slices.Contains(slices.Collect(maps.Values(b.cfg.Strategies)), sharing.Sticky) {
		return
	}
	var last map[stickyMember]silence
	for syncx.Sleep(b.life, sharing.StallInterval) {
		silent := b.findSilentMembers(last)
		for m, quiet := range silent {
			if quiet.length >= quiet.timeout && b.hasStandby(m.group) &&
				m.conn.closing.Load() == nil {
				b.log.Warn("a member of a sticky group has acknowledged nothing, and is replaced",
					"client_id", m.conn.clientID, "group", m.group, "setting", monitor.StickySetting)
				m.conn.kick(closeReason{
					code: packets.ImplementationSpecificError, reason: reasonStickyTimeout,
				})
			}
		}
		b.groups.silent.Store(&silent)
		last = silent
	}
}

// findSilentMembers returns the members that owe an acknowledgement. last is the previous result. A
// standby may be among them, if it has returned before its backlog was redelivered.
func (b *Broker) findSilentMembers(last map[stickyMember]silence) map[stickyMember]silence {
	silent := make(map[stickyMember]silence)
	if !b.Serving() {
		return silent
	}
	for _, g := range b.groups.sticky() {
		for _, sub := range g.members.Candidates(math.MaxInt) {
			if sub.s == nil { // a subscription without a session acknowledges nothing
				continue
			}
			c, now := sub.s.owesAcknowledgement(g.name)
			if c == nil {
				continue
			}
			m := stickyMember{g.name, c}
			if before, ok := last[m]; ok && before.total == now.total {
				now.length = before.length
				if !sub.s.mayWaitForStore() {
					now.length += sharing.StallInterval
				}
			}
			silent[m] = now
		}
	}
	return silent
}

// sticky returns the sticky groups.
func (g *Groups) sticky() (list []*Group) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, group := range g.byName {
		if group.members.Strategy() == sharing.Sticky {
			list = append(list, group)
		}
	}
	return list
}

// owesAcknowledgement returns the connection and the start of a silence, if messages of a group
// wait for an acknowledgement of the client. Otherwise it returns nil.
func (s *Session) owesAcknowledgement(group string) (*Conn, silence) {
	if kind, _ := naming.SplitSystemID(s.clientID); kind == naming.KindBridge {
		return nil, silence{} // the bridge on another node would wait for the same system
	}
	s.lock()
	defer s.unlock()
	if s.conn == nil || s.queue.InFlight() == 0 || !s.hasMessagesOf(group) {
		return nil, silence{}
	}
	total, _ := s.queue.Acknowledgements(s.b.Nano())
	return s.conn, silence{total: total, timeout: s.limits.StickyTimeout}
}

// mayWaitForStore reports whether a slow store may hold back a PUBLISH or a PUBREL for the client.
func (s *Session) mayWaitForStore() bool {
	store := s.b.journalOf(s.clientID).KVWriter()
	return store != nil && (store.Fails() || store.Lags(sharing.StallInterval))
}

// hasMessagesOf reports whether the queue has a message of a group. The caller holds s.mu.
func (s *Session) hasMessagesOf(group string) bool {
	if paged := s.queue.Paged(); paged != nil && paged.Groups[group].Len > 0 {
		return true
	}
	return s.queue.HasAny(func(e *core.Entry) bool { return e.Share == group })
}

// hasStandby reports whether a group has more than one connected member in the cluster.
func (b *Broker) hasStandby(group string) bool { return b.GroupMembers(group).Online > 1 }

// activeMember returns the active member of a sticky group if that is on this node, or else nil.
func (b *Broker) activeMember(g *Group) *Subscription {
	if b.isActiveElsewhere(g) {
		return nil
	}
	return g.members.Active()
}

// IsStandby reports whether a group is sticky, and its active member is not this client, which is a
// member on this node.
func (b *Broker) IsStandby(group, clientID string) bool {
	g := b.groups.Get(group)
	if g == nil || g.members.Strategy() != sharing.Sticky {
		return false
	}
	active := b.activeMember(g)
	return active != nil && active.owner() != clientID || b.isActiveElsewhere(g)
}

// silentMembers returns the last result of findSilentMembers.
func (g *Groups) silentMembers() (list []monitor.SilentMember) {
	if silent := g.silent.Load(); silent != nil {
		for m, quiet := range *silent {
			list = append(list, monitor.SilentMember{
				ClientID: m.conn.clientID, Group: m.group,
				Length: quiet.length, Timeout: quiet.timeout,
			})
		}
	}
	return list
}
