package engine

import (
	"github.com/shoalmq/shoal/internal/base/metrics"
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

const reasonLoss = "the session has lost a message, because its queue had no room or its store has failed"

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
	case s.own != nil:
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
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.serves(c) {
		return
	}
	if c.extras.seemsNew {
		c.extras.formerIDs = s.queue.ReleaseAll()
		s.notifyIfQuiescent()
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
