package engine

import (
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// totals counts what all sessions use together, and the sessions of each tenant.
type totals struct {
	limits.Accounts
	expiring atomic.Bool                        // see Broker.expireInMemory
	debtors  *syncx.SetBatcher[*limits.Account] // those that have borrowed room
}

var errTooManySessions = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "there are as many sessions as the server allows",
}

// mayCreateSession reports whether there is space for the session of a client that has none. The
// limits of its tenant have been checked when it took its place.
func (b *Broker) mayCreateSession(clientID string) bool {
	if naming.IsReserved(clientID) || b.totals.Whole.Room(limits.Sessions, 1) {
		return true
	}
	b.totals.Whole.Refuse(limits.Sessions)
	return false
}

// countNewInQuota counts a new session, and returns false if there are too many. One that replaces
// an earlier session is always allowed. No other goroutine knows the session yet.
func (s *Session) countNewInQuota(replaces bool) bool {
	if !replaces {
		return s.charge.TryOpen(&s.b.totals.Accounts, s.openAccount())
	}
	s.charge.Open(s.openAccount())
	return true
}

// openAccount returns the account in which the session counts.
func (s *Session) openAccount() *limits.Account {
	if s.system != nil {
		return s.system.account()
	}
	return s.b.totals.Open(s.tenant())
}

// countInQuota counts a session, with its subscriptions and messages, unless it is counted.
// The caller holds s.mu.
func (s *Session) countInQuota() {
	if s.cleared != nil {
		return
	}
	if !s.charge.IsOpen() {
		s.charge.Open(s.openAccount())
	}
	s.system.open()
	s.reviewProtection()
	s.updateQueuedBytes()
}

// removeFromQuota stops counting the session. The caller holds s.mu.
func (s *Session) removeFromQuota() {
	if !s.charge.Close(&s.b.totals.Accounts) {
		return
	}
	s.system.close()
	s.reviewProtection()
}

// updateQueuedBytes updates the count of queued bytes. It is the step dueCount.
func (s *Session) updateQueuedBytes() {
	bytes, listed := s.queue.Bytes(), s.queue.ListedBytes()
	if s.phase == PhaseTransferring && s.countsAtNextOwner() {
		bytes, listed = 0, 0
	}
	if s.isProtected() {
		bytes, listed = 0, 0
		s.reviewRoom()
	}
	if s.charge.SetQueue(bytes, listed) && s.system != nil {
		s.system.sizeChanged()
	}
}

// countsAtNextOwner reports whether the queue of a session that is being sent to another node is
// left out of its tenant's bytes here. If it counted on both nodes, the tenant could lose messages
// at half of its limit. The caller holds s.mu.
func (s *Session) countsAtNextOwner() bool { return s.charge.HasShare() && s.isMoving() }

// queueChanged is called when entries have entered or left the queue. It counts them at once if a
// limit may decide about the next entry. Otherwise that can wait for the end of the batch, which is
// cheaper, because all processors share the counter. The caller holds s.mu.
func (s *Session) queueChanged() {
	s.mark(entriesChanged)
	if s.conn == nil || s.refusing() != nil || s.hasQueuedBytesLimit() {
		s.takeDue(dueCount)
		s.updateQueuedBytes()
	}
}

// hasQueuedBytesLimit reports whether the queue counts against a limit that it shares with others.
// The caller holds s.mu.
func (s *Session) hasQueuedBytesLimit() bool {
	return s.charge.IsOpen() && s.b.limits.LimitsQueuedBytes() || s.charge.HasShare()
}

// keepsUp reports whether the client is connected, and has a short queue. A shared limit always has
// space for such a client. The caller holds s.mu.
func (s *Session) keepsUp() bool { return s.conn != nil && s.queue.Len() < int(s.limits.InFlight) }

// deniedBy returns the account whose limit of QueuedBytes keeps a message out of the queue, or nil.
// borrows is that of limits.Account.Denier. The caller holds s.mu.
func (s *Session) deniedBy(cost int, isListed bool) (denier *limits.Account, borrows bool) {
	if s.keepsUp() {
		return nil, false
	}
	return s.charge.Denier(s.queueSize(), s.queue.ListedBytes(), cost, isListed)
}

// roomFor reports whether the shared limits of QueuedBytes allow the routed message. If not, it
// sets batch.dropCause. The caller holds s.mu.
func (s *Session) roomFor(batch *Batch, e *core.Entry) bool {
	if !s.hasQueuedBytesLimit() || s.refusing() != nil {
		return true
	}
	m := e.Msg
	denier, borrows := s.deniedBy(m.Cost(), e.Listed)
	if denier != nil && s.queue.IsCatchingUp(m.Cost(), batch.nano) {
		// The longest queue gets no messages, unless its client has returned and is emptying it.
		if x := denier.Excess(int64(m.Cost())); x.Bytes <= x.Limit/2 {
			denier = nil
		}
	}
	if m.Expires != 0 || denier != nil || borrows {
		s.b.expireInMemory()
	}
	if denier != nil {
		denier.Refuse(limits.QueuedBytes)
		batch.dropCause = limits.CauseOfAccount(denier)
		return false
	}
	// A redelivered message gives its space back in the queue of the other member. A message that
	// the session's own limits drop needs none.
	if borrows && !batch.routed.groupsOnly && !s.queue.Full(m) {
		s.charge.Account().Borrow(int64(m.Cost()), s.b.totals.debtors.Add)
	}
	return true
}

// takeSubscription counts one more subscription, and returns false if there are too many.
// Subscriptions of sessions that are restored or moved are always allowed. The caller holds s.mu.
func (s *Session) takeSubscription() bool {
	switch a := s.charge.Account(); {
	case s.conn == nil || a == nil:
		s.charge.AddSubscriptions(1)
	case s.b.tenants.TakeSubscription(a, s.clientID):
		s.charge.TookSubscription()
	default:
		return false
	}
	return true
}

var errTooManySubscriptions = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "there are as many subscriptions as the server allows",
}

// creatorOf returns the creator of a client's session on this node, or, from the replicated state,
// on any node.
func (b *Broker) creatorOf(id string) (c fsm.Creator) {
	if s := b.sessions.Peek(id); s != nil {
		c = s.createdBy()
	}
	if !c.Known && b.cluster != nil {
		c = c.Or(b.cluster.State().CreatorOf(id))
	}
	return c
}
