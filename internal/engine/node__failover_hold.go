package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Messages that wait until the sessions of a lost node have been adopted.

// heldMessage is one of these messages.
type heldMessage struct {
	msg           *core.Message
	sequence      series.ID
	failoverIndex uint64 // for sessions adopted at this log index
	sentAt        uint64 // see routed.sentAt
	// firstBatch is routed.firstBatch.
	firstBatch uint64
	wait       *pending
	// seenBy are the ClientIDs of sessions that have already had the message; see routing.
	seenBy []string
	// group is the shared group that the message is for; "" if it is for other subscriptions.
	group string
	// returned: the message had been sent to the lost node, and is delivered before messages that
	// were routed later.
	returned bool
	// possiblyDelivered: a member of the group may already have had the message.
	possiblyDelivered bool
	// term is that of this node when the message began to wait; see givenup.go.
	term uint64
}

// inOrder puts returned messages first.
func inOrder(held []heldMessage) []heldMessage {
	slices.SortStableFunc(held, func(a, b heldMessage) int {
		switch {
		case a.returned == b.returned:
			return 0
		case a.returned:
			return -1
		default:
			return 1
		}
	})
	return held
}

// target returns which sessions get the message.
func (h *heldMessage) target() failoverTarget {
	return failoverTarget{
		failoverIndex: h.failoverIndex, sentAt: h.sentAt, firstBatch: h.firstBatch, seenBy: h.seenBy,
		heldBack: !h.returned,
	}
}

// holdReturned is hold for a message that this node had sent to the lost one.
func (q *failovers) holdReturned(m returnedMessage) {
	q.hold(heldMessage{
		msg: m.msg, sequence: m.sequence, wait: m.wait, returned: true,
		failoverIndex: m.to.failoverIndex, sentAt: m.to.sentAt, firstBatch: m.to.firstBatch, seenBy: m.to.seenBy,
	})
}

// release returns the messages that wait for sessions which were adopted up to a log index.
// Messages for later ones stay. If more adoptions are queued, returned messages also stay, since
// the session they are for may have moved on to another node that was lost.
func (q *failovers) release(index uint64) (held []heldMessage) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var later []heldMessage
	for _, h := range q.held {
		if h.failoverIndex > index {
			later = append(later, h)
			continue
		}
		held = append(held, h)
		if h.returned && len(q.queue) > 0 {
			h.wait.add()
			later = append(later, h)
		}
	}
	q.held = later
	return inOrder(held)
}

// abandon refuses all held messages.
func (q *failovers) abandon(code packets.ReasonCode) {
	q.mu.Lock()
	held := q.held
	q.held = nil
	q.mu.Unlock()
	for _, h := range held {
		h.wait.finish(code)
	}
}

// hold keeps a message until the current adoptions are complete, or delivers it at once if there
// are none. h.wait is finished when the sessions have the message.
func (q *failovers) hold(h heldMessage) {
	h.term = q.n.term()
	q.mu.Lock()
	if x := q.unreadable.Load(); x != nil {
		q.mu.Unlock()
		q.refuseOrDeliver(x, h)
		return
	}
	if q.pending() {
		q.held = append(q.held, h)
		q.mu.Unlock()
		return
	}
	q.mu.Unlock()
	q.n.deliverHeld(h)
}

// holdForGroup keeps the message in sc.r, for which a shared group has no member, while sessions
// are being adopted: one of them may be a member. Then the message is routed to the group again.
// holdForGroup returns false if no sessions are being adopted.
func (q *failovers) holdForGroup(sc *batch, group string) bool {
	r := &sc.routed
	if r.qos() == 0 {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.pending() || (q.ending && len(q.queue) == 0) {
		return false
	}
	if q.unreadable.Load() != nil {
		code := q.n.refuseUnreadable(q.unreadable.Load(), r.packet.TopicName, r.qos(), []string{group}, true)
		if code.IsError() {
			r.refuse(code)
		}
		return code.IsError()
	}
	a := r.pending()
	a.add()
	q.held = append(q.held, heldMessage{
		msg: r.message(), failoverIndex: q.n.appliedIndex(), wait: a,
		group: group, possiblyDelivered: r.possiblyDelivered, term: q.n.term(),
	})
	return true
}

// deliverHeld delivers a message that was on its way to a lost node to the sessions that
// were adopted from it. If the message is for a shared group, it is routed to the group again.
func (n *clusterNode) deliverHeld(h heldMessage) {
	sc := n.b.newBatch()
	defer sc.release()
	sc.beginWaiting(h.msg, h.sequence, h.possiblyDelivered)
	r := &sc.routed
	if h.group != "" {
		if !n.routeGroup(sc, h.group) {
			n.b.Drop(DroppedEvent{
				TopicName: h.msg.TopicName, QoS: h.msg.QoS,
				Reason: DropSessionEnded,
			})
		}
	} else {
		r.limitToRestored(h.target())
		n.b.routeToSessions(sc)
	}
	n.b.awaitStored(r)
	if !n.isUp() || n.term() != h.term {
		r.refuse(packets.ServerUnavailable) // the next heir does not have the message
	}
	if a := r.wait; a != nil {
		a.then(h.wait.finish)
		return
	}
	h.wait.finish(packets.Success)
}
