package engine

import core "github.com/shoalmq/shoal/internal/session"

// After the loss of a node, two members of a shared group may have the same message. A node
// remembers for rerouteTime which of these messages its clients have acknowledged. If the other
// member leaves, this node does not take its copy, since the same client might get it again. For
// QoS 2, all nodes know who gets the message; see award.go.

// groupMessage identifies a message for a shared group.
type groupMessage struct {
	id    msgID
	group string
}

// noteAnswered remembers that a client has acknowledged a message of its shared group which another
// member may have as well. That includes a message that has come with the session, since its last
// home may be lost before it has accepted the message. The caller holds s.mu.
func (s *session) noteAnswered(e *core.Entry, why core.Why) {
	if (e.Doubtful || e.Handed || e.Seq <= s.brought) && e.Share != "" &&
		(why == core.Acknowledged || why == core.Refused) {
		s.b.cluster.answered.add(groupMessage{e.Msg.ID, e.Share})
	}
}

// isSurplus reports whether a copy of a group's message is not needed: a member on this node has
// acknowledged the message, or it is awarded. e must not be the entry that has the award.
func (n *clusterState) isSurplus(e *core.Entry) bool {
	return n.answered.has(groupMessage{e.Msg.ID, e.Share}) || n.isAwarded(e)
}

// withdrawHandedBack removes duplicates from an adopted session: a group's message can be in it
// twice, if the session lent the message to another member and then got it back, or got it anew,
// and the node was lost before the first entry was removed. The first entry is the one to remove:
// at QoS 2 it was never sent, even if it counts as doubtful because the client was connected. A
// message that a member on this node has acknowledged is removed as well. All other messages of
// groups are marked as Handed, so that those of QoS 2 need an award. The caller holds s.mu.
func (s *session) withdrawHandedBack() {
	last := make(map[groupMessage]uint64)
	s.core.Entries(func(e *core.Entry) {
		if e.Share != "" {
			last[groupMessage{e.Msg.ID, e.Share}] = e.Seq
		}
	})
	if len(last) == 0 {
		return
	}
	twice := s.core.Lend(func(e *core.Entry) bool {
		key := groupMessage{e.Msg.ID, e.Share}
		return e.Share != "" && (shareable(e) || e.State == core.Queued) &&
			(e.Seq < last[key] || s.b.cluster.answered.has(key)) && !s.hasWon(e)
	})
	for i := range twice {
		s.core.Given(twice[i].Seq)
	}
	s.core.Entries(func(e *core.Entry) {
		e.Handed = e.Share != "" // the lost node may have handed it on to another member
	})
}
