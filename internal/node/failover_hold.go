package node

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/node/forward"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// heldMessage is a message that waits until the sessions of a failed node have been restored.
type heldMessage struct {
	msg           *core.Message
	sequence      core.SequenceID
	failoverIndex uint64 // for sessions restored at this membership index
	sentAt        uint64 // see reroute.Target.SentAt
	// firstBatch is reroute.Target.FirstBatch.
	firstBatch uint64
	wait       *ack.Pending
	// seenBy are the ClientIDs of sessions that have already received the message; see
	// reroute.Target.
	seenBy []string
	// group is the shared group that the message is for; "" if it is for other subscriptions.
	group string
	// returned: the message had been sent to the failed node, and is delivered before messages that
	// were routed later.
	returned bool
	// possiblyDelivered: a member of the group may already have received the message.
	possiblyDelivered bool
	// term is that of this node when the message started to wait; see Member.Term.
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
func (h *heldMessage) target() reroute.Target {
	return reroute.Target{
		FailoverIndex: h.failoverIndex, SentAt: h.sentAt, FirstBatch: h.firstBatch,
		SeenBy:   h.seenBy,
		HeldBack: !h.returned,
	}
}

// HoldReturned is hold for a message that this node had sent to the failed one.
func (q *failovers) HoldReturned(m forward.ReturnedMessage) {
	q.hold(heldMessage{
		msg: m.Msg, sequence: m.Sequence, wait: m.Wait, returned: true,
		failoverIndex: m.To.FailoverIndex, sentAt: m.To.SentAt, firstBatch: m.To.FirstBatch,
		seenBy: m.To.SeenBy,
	})
}

// release returns the messages that wait for sessions which were restored up to a membership index.
// Messages for later ones stay. If more failovers are queued, returned messages also stay, since
// the session they are for may have moved on to another node that failed.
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
			h.wait.Add()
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
		h.wait.Finish(code)
	}
}

// hold keeps a message until the current failovers are complete, or delivers it at once if there
// are none. h.wait is finished when the sessions have the message.
func (q *failovers) hold(h heldMessage) {
	h.term = q.n.Term()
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

// holdForGroup keeps the message in the batch, for which a shared group has no member, while
// sessions are being restored: one of them may be a member. Then the message is routed to the group
// again. holdForGroup returns false if no sessions are being restored.
func (q *failovers) holdForGroup(batch *engine.Batch, group string) bool {
	r := batch.Routed()
	if r.QoS() == 0 {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.pending() || (q.ending && len(q.queue) == 0) {
		return false
	}
	if q.unreadable.Load() != nil {
		code := q.n.refuseUnreadable(q.unreadable.Load(), r.Packet().TopicName, r.QoS(),
			[]string{group}, true)
		if code.IsError() {
			r.Refuse(code)
		}
		return code.IsError()
	}
	a := r.Pending()
	a.Add()
	q.held = append(q.held, heldMessage{
		msg: r.Message(), failoverIndex: q.n.AppliedIndex(), wait: a,
		group: group, possiblyDelivered: r.PossiblyDelivered(), term: q.n.Term(),
	})
	return true
}

// deliverHeld delivers a message that was in flight to a failed node to the sessions that
// were restored from it. If the message is for a shared group, it is routed to the group again.
func (n *clusterNode) deliverHeld(h heldMessage) {
	batch := n.b.NewBatch()
	defer batch.Release()
	batch.BeginWaiting(h.msg, h.sequence, h.possiblyDelivered)
	r := batch.Routed()
	if h.group != "" {
		if !n.RouteGroup(batch, h.group) {
			n.b.Drops().Drop(metrics.DroppedEvent{
				TopicName: h.msg.TopicName, QoS: h.msg.QoS,
				Reason: metrics.DropSessionEnded,
			})
		}
	} else {
		r.LimitToRestored(h.target())
		n.b.RouteToSessions(batch)
	}
	n.b.AwaitStored(r)
	if !n.IsUp() || n.Term() != h.term {
		r.Refuse(packets.ServerUnavailable) // the next successor does not have the message
	}
	if a := r.Wait(); a != nil {
		a.Then(h.wait.Finish)
		return
	}
	h.wait.Finish(packets.Success)
}
