package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fanout"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Session Present 1 means that nothing is missing. MQTT has one way to tell a client of a hole in
// its queue, which is a new session (section 4.1). So a session that has lost a message of QoS 1 or
// 2 gets a mark, and its next CONNACK has Session Present 0. The session keeps its subscriptions
// and its other messages, so that a client which ignores the flag goes on working.
//
// The mark is stored before the publisher of the lost message gets its acknowledgement. It stays
// until the client sends a packet after that CONNACK, since the CONNACK may not arrive.
//
// A connected client is disconnected, so that it gets such a CONNACK. That happens once for an
// episode of loss, which lasts until the client has caught up. What is dropped before then only
// sets the mark again. A client that is disconnected for each drop would never empty its queue.

const reasonLoss = "the session has lost a message, because its queue was full or its store failed"

// noteDrop marks the session if the drop of an entry is a loss. The caller holds s.mu.
func (s *Session) noteDrop(e *core.Entry, reason metrics.DropReason) {
	isAtLimit := reason == metrics.DropQueueFull || reason == metrics.DropBrokerFull
	if isAtLimit && e.QoS > 0 && e.Source != core.FromStream && s.limits.WhenFull.Waits() {
		s.markLoss()
	}
}

// markLoss marks the session of a client, and ends its connection unless the client has
// been told. The caller holds s.mu.
func (s *Session) markLoss() {
	switch {
	case s.system != nil:
		return
	case s.phase.Collects(): // the session is stored as a whole when it has arrived
		s.queue.ResumeReceived(core.LossID)
	case s.phase.Lives():
		s.queue.MarkLoss()
	}
	if s.conn != nil && !s.queue.KnowsOfLoss(s.b.Nano()) {
		s.conn.kick(closeReason{code: packets.QuotaExceeded, reason: reasonLoss})
	}
}

// awaitLossMark makes a message that the session has not taken wait until the mark is stored. The
// caller holds s.mu.
func (r *Routed) awaitLossMark(s *Session) {
	if s.queue.HasLoss() && s.isPersistent() {
		r.storeFor(s)
	}
}

// MarkFullMembers marks the members that had no room for a message which their group has dropped.
// The caller holds no lock.
func (batch *Batch) MarkFullMembers() {
	for _, s := range batch.fullMembers {
		s.Visit(func() {
			s.noteDrop(&core.Entry{QoS: batch.routed.QoS()}, batch.dropReason)
			batch.routed.awaitLossMark(s)
		})
	}
}

// After Session Present 0, some clients discard their open exchanges [MQTT-3.2.2-5], and use the
// packet identifiers for new messages. Others repeat the exchanges, as MQTT 3.1.1 tells them to
// whatever the flag says. Both are served:
//
//   - The broker repeats its PUBLISH and PUBREL packets as on any resumed session. A client must
//     answer a PUBREL even if it does not know the identifier.
//   - An identifier of the client's earlier QoS 2 messages marks a repetition only with DUP, and
//     only on this connection. On a later one, DUP may belong to a new message.

// tellLoss makes the CONNACK that of a new session, if the session has the mark. MQTT 3.1 has no
// Session Present, so such a client goes on with its exchanges. The caller holds the session's
// lock.
func (a *attachment) tellLoss() {
	if !a.s.queue.TellLoss() {
		return
	}
	extras := a.c.ensureExtras()
	extras.toldLoss = true
	if a.c.version != packets.V31 {
		a.present = false
		extras.seemsNew = true
	}
}

// confirmLoss is called for the client's first packet after tellLoss. It removes the mark, unless
// there has been a further loss. Before that, it moves the identifiers of the client's QoS 2
// messages from the session to the connection.
func (c *Conn) confirmLoss() {
	c.extras.toldLoss = false
	s := c.s
	s.lock()
	defer s.unlock()
	if !s.serves(c) {
		return
	}
	if c.extras.seemsNew {
		c.extras.formerIDs = s.queue.ReleaseAll()
	}
	s.queue.ConfirmLoss()
}

// takeFormerID reports whether confirmLoss has found an identifier in use, which the client has not
// used on this connection yet.
func (c *Conn) takeFormerID(id uint16) bool {
	ids := c.readExtras().formerIDs
	found := ids[id]
	delete(ids, id)
	return found
}

// When a shared limit drops a broadcast, all sessions that lie before it have a loss. They get
// their marks without taking their other broadcasts, for which there would be no room either.

// noteLost marks the session if it would have queued a dropped broadcast. The caller holds s.mu.
func (s *Session) noteLost(bc *fanout.Broadcast) {
	if s.queue.HasLoss() || bc.Number <= s.lastBroadcast || !s.inAbsent.Load() {
		return
	}
	isShared := func(sub *Subscription) bool { return sub.shared }
	for _, e := range s.entriesFor(bc, slices.DeleteFunc(slices.Collect(s.subs.All()), isShared)) {
		s.noteDrop(&e.Entry, metrics.DropBrokerFull)
	}
}

// markLagging marks the sessions that lose some broadcasts, and returns when the marks are stored.
func (b *Broker) markLagging(lost []*fanout.Broadcast) {
	lost = slices.DeleteFunc(lost, func(bc *fanout.Broadcast) bool { return bc.Msg.QoS == 0 })
	unmarked := func(yield func(string) bool) {
		for id := range b.laggingClients(lost) {
			if !b.sessions.positionOf(id).hasLoss && !yield(id) {
				return
			}
		}
	}
	if b.limits.Load().WhenFull.Waits() {
		b.changeInPortions(unmarked, func(s *Session) int {
			for _, bc := range lost {
				s.noteLost(bc)
			}
			return 0
		})
	}
}

// loseAtLimit drops the routed message, for which the list has no room. Its publisher waits until
// the sessions are marked. The caller holds broadcasts.mu.
func (b *Broker) loseAtLimit(r *Routed, why limits.Cause) {
	b.loseRouted(r, metrics.DropBrokerFull, why)
	if r.packet.QoS == 0 {
		return
	}
	r.Pending().Add()
	o := &openBroadcast{
		Broadcast: b.newBroadcast(r), wait: ack.NewPending(r.Pending().Finish),
		evicted: b.watchEviction(),
	}
	b.broadcasts.untold = append(b.broadcasts.untold, o)
	b.broadcasts.toTell.Add(o)
}

// tellLosses follows the calls of loseAtLimit, until the broker stops.
func (b *Broker) tellLosses() {
	q := &b.broadcasts
	for isRunning := true; isRunning; {
		isRunning = q.toTell.Wait(b.life)
		open := q.toTell.Take()
		var lost []*fanout.Broadcast
		for _, o := range open {
			lost = append(lost, o.Broadcast)
		}
		b.markLagging(lost)
		q.mu.Lock()
		q.untold = slices.Delete(q.untold, 0, len(open))
		q.mu.Unlock()
		for _, o := range open {
			if o.evicted() || b.life.Err() != nil {
				o.wait.Fail(packets.ServerUnavailable)
			} else if b.journal != nil {
				b.journal.Await(o.wait, ack.Durability(o.Msg.Durability()))
			}
			o.wait.Finish(packets.Success)
		}
	}
}
