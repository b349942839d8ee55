package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A shared group passes over the members whose queues are full. This file has what happens when
// none has space.
//
// The messages of a session that has ended have no other place, so a member takes them into its
// headroom. They must not wait for space instead: their client gets no new session meanwhile, and
// it may be the only one that would work for the group. Only beyond the headroom do they wait.
//
// A member that refuses publishers takes a message into its headroom too, once no node has a member
// with space. That message was accepted before its publisher's node knew of the full queues.

// deliverToFull is the end of DeliverShared, after none of the members has taken the message.
func (b *Broker) deliverToFull(batch *Batch, g *Group, members []*Subscription) bool {
	try := func(way *bool) bool {
		*way = true
		defer func() { *way = false }()
		return slices.ContainsFunc(members, func(m *Subscription) bool {
			return b.deliverMember(batch, m, g)
		})
	}
	switch {
	case !batch.foundNoRoom():
		return false
	case batch.routed.fromEnded:
		return try(&batch.useHeadroom)
	case batch.dropReason == metrics.DropQueueFull &&
		b.limits.Load().WhenFull != limits.QueueDropNewest && try(&batch.allowOverfull):
		return true
	case !batch.metRefusing:
		return false
	}
	elsewhere := b.askGroupElsewhere(g.name,
		backpressure.Message{GrantedMessage: batch.routed.forRights()})
	return (batch.routed.lastResort || !elsewhere.HasRoom) && try(&batch.useHeadroom)
}

// foundNoRoom reports whether DeliverShared has failed for a reason that may pass.
func (batch *Batch) foundNoRoom() bool {
	return batch.routed.QoS() > 0 &&
		(batch.dropReason == metrics.DropQueueFull || batch.dropReason == metrics.DropBrokerFull)
}

// RefuseIfNoRoom refuses a redelivery for which DeliverShared has found no space, so that its
// sender keeps the message. It reports whether it has done so.
func (batch *Batch) RefuseIfNoRoom() bool {
	if !batch.foundNoRoom() {
		return false
	}
	batch.routed.Refuse(packets.QuotaExceeded)
	return true
}

// passesOver reports whether a member leaves the message of its group to the others, because its
// queue is full. The caller holds s.mu.
func (s *Session) passesOver(batch *Batch, m *core.Message) bool {
	switch {
	case batch.takesFromEnded():
		return s.queue.Full(m) &&
			!s.fill().FitsHeadroom(m.Cost())
	case s.isRefusing():
		batch.metRefusing = true
		return !batch.useHeadroom
	}
	return !batch.allowOverfull && s.queue.Full(m)
}

// takesFromEnded reports whether any member may take the message into its headroom.
func (batch *Batch) takesFromEnded() bool { return batch.useHeadroom && batch.routed.fromEnded }
