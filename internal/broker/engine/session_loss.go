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

const reasonLoss = "the session has lost a message, because its queue had no room or its store has failed"

// noteDrop marks the session if the drop of an entry is a loss. The caller holds s.mu.
func (s *Session) noteDrop(e *core.Entry, reason metrics.DropReason) {
	isAtLimit := reason == metrics.DropQueueFull || reason == metrics.DropBrokerFull
	if isAtLimit && e.QoS > 0 && e.Source != core.FromStream && s.limits.WhenFull.Waits() {
		s.markLoss()
	}
}

// markLoss marks the session of a client, and ends its connection. The caller holds s.mu.
func (s *Session) markLoss() {
	switch {
	case s.own != nil:
		return
	case s.phase.Collects(): // the session is stored as a whole when it has arrived
		s.queue.ResumeReceived(core.LossID)
	case s.phase.Lives():
		s.queue.MarkLoss()
	}
	if s.conn != nil {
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

// tellLoss makes the CONNACK that of a new session, if the session has the mark. MQTT 3.1 has no
// Session Present, so such a client goes on with its exchanges. The caller holds the session's
// lock.
func (a *attachment) tellLoss() {
	if !a.s.queue.HasLoss() {
		return
	}
	a.c.ensureExtras().toldLoss = true
	if a.c.version != packets.V31 {
		a.present = false
		a.s.queue.ForgetExchanges()
		a.s.notifyIfQuiescent()
	}
}

// confirmLoss removes the mark when the client has sent a packet after tellLoss. A later loss has
// told the connection to end, and its mark stays.
func (c *Conn) confirmLoss() {
	c.extras.toldLoss = false
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if why := c.closing.Load(); c.s.serves(c) && (why == nil || why.drainInput) {
		c.s.queue.ClearLoss()
	}
}
