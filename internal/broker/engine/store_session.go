package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A session is durable if the journal stores at least a part of it. That is so if it outlives its
// connection, or has outlived an earlier one. It is also so if it is a member of a shared group:
// then its messages of the group are stored until the client has acknowledged them, so that another
// member gets them if this node fails (guarantee 7). If the session ends with its connection,
// nothing else of it is stored.

// sessionLog implements core.Log. It passes changes of the queue to the journal, and reports
// dropped messages. All methods are called with s.mu held.
type sessionLog struct{ *Session }

var _ queueOwner = sessionLog{}

// Tenant returns the tenant of the session.
func (l sessionLog) Tenant() string { return l.tenant() }

// Enqueued records that an entry was added to the queue.
func (l sessionLog) Enqueued(e *core.Entry) {
	l.system.count(e, 1)
	if q := l.bridge(); q != nil {
		q.entered(e)
	}
	l.queueChanged()
	if l.b.access.HasAuthorizer() {
		l.noteUnchecked(e)
	}
	if e.Redelivered && l.place != nil {
		l.place.expectCopy(e)
	}
	if e.SharesBody {
		l.b.bodies.Acquire(e.Msg)
	}
	if l.stores(e) {
		l.b.journal.Enqueued(l.Session, e)
		l.noteIfLong()
	}
}

// Sent records that an entry was sent to the client.
func (l sessionLog) Sent(e *core.Entry) {
	l.bridge().left(e)
	if l.stores(e) {
		l.b.journal.Sent(l.Session, e)
	}
}

// PubRecReceived records the client's PUBREC for an entry.
func (l sessionLog) PubRecReceived(e *core.Entry) {
	if l.stores(e) {
		l.b.journal.PubRecReceived(l.Session, e)
	}
}

// Received records the packet identifier of a QoS 2 message from the client.
func (l sessionLog) Received(packetID uint16) {
	if l.isPersistent() {
		l.b.journal.Received(l.Session, packetID)
	}
}

// Completed records that the client has released a packet identifier.
func (l sessionLog) Completed(packetID uint16) {
	if l.isPersistent() {
		l.b.journal.Completed(l.Session, packetID)
	}
}

// Ended records that an entry has left the queue, and reports it if it was dropped.
func (l sessionLog) Ended(e *core.Entry, why core.Why) {
	l.system.count(e, -1)
	l.bridge().left(e)
	l.queueChanged()
	l.entryEnded(e, why)
	if l.place != nil {
		l.place.recordAcked(e, why)
		l.place.expectNoCopy(e)
	}
	// An entry that shares its body is in the store, even if the session no longer outlives its
	// connection.
	if e.Seq != 0 && (e.SharesBody || l.stores(e)) {
		l.b.journal.EntryEnded(l.Session, e)
	}
	if e.Seq != 0 && e.SharesBody {
		l.releaseBody(e)
	}
	if (why == core.Withdrawn || why == core.Requeued) && e.Share != "" && e.IsRedeliverable() {
		l.b.withdrawals.notify(e)
	}
	if e.Source == core.FromStream && !l.streamEntryEnded(e, why) {
		return
	}
	var reason metrics.DropReason
	//exhaustive:enforce
	switch why {
	case core.Refused:
		reason = metrics.DropRefused
	case core.Expired:
		reason = metrics.DropExpired
	case core.Outside:
		reason = metrics.DropNotAuthorized
	case core.TooLarge:
		reason = metrics.DropTooLarge
	case core.QueueFull:
		reason = metrics.DropQueueFull
		l.place.recordDropAtLimit(e)
		if e.Share == "" { // otherwise another member of the group may take it
			l.noteDrop(e, reason)
		}
	case core.Replaced:
		reason = metrics.DropReplaced
	case core.InDoubt:
		reason = metrics.DropOffline
	case core.Acknowledged, core.SentOnce, core.Withdrawn, core.Requeued:
		return // the client or another entry has the message
	case core.Withheld, core.Removed:
		return // whoever has decided it reports it
	}
	dropped := l.dropOf(e, reason)
	if why == core.QueueFull && l.isProtected() {
		l.b.drops.DropFor(limits.CauseOfQueue(l.clientID), e.QoS > 0, dropped)
		return
	}
	l.b.drops.Drop(dropped)
}

// dropReserved removes a reserved entry, and reports it as dropped. The caller holds s.mu.
func (s *Session) dropReserved(e *core.Entry, reason metrics.DropReason, why limits.Cause) {
	s.noteDrop(e, reason) // first, so that no crash stores only the removal
	s.queue.RemoveReserved(e.Seq)
	s.reportDrop(e, reason, why)
}

func (s *Session) reportDrop(e *core.Entry, reason metrics.DropReason, why limits.Cause) {
	if e.Source == core.FromStream {
		return // its reader gets it from the stream again
	}
	if reason == metrics.DropNotAuthorized && s.b.isNeverAllowed(e) {
		return
	}
	s.b.drops.DropFor(why, e.QoS > 0, s.dropOf(e, reason))
}

// LogMeta stores the Meta of a durable session, and deletes the records of any other. The caller
// holds s.mu.
func (s *Session) LogMeta() {
	switch {
	case s.b.journal == nil || !s.phase.Lives():
	case s.durable:
		s.b.journal.Meta(s)
	default:
		s.b.journal.Forget(s)
	}
}

// disconnectedUnix returns the time of disconnection in Unix seconds, or 0 while the client is
// connected. It is rounded up, so that the session does not expire too early. The caller holds
// s.mu.
func (s *Session) disconnectedUnix() int64 {
	if s.conn != nil || s.disconnectedAt == 0 {
		return 0
	}
	return time.Unix(0, s.disconnectedAt).Add(time.Second - 1).Unix()
}

// isPersistent reports whether the session is stored and outlives its connection. The caller holds
// s.mu.
func (s *Session) isPersistent() bool { return s.durable && s.expiry > 0 }

// checkPersistent is isPersistent for a caller that does not hold s.mu.
func (s *Session) checkPersistent() bool {
	s.lock()
	defer s.unlock()
	return s.isPersistent()
}

// stores reports whether the journal stores an entry. The caller holds s.mu.
func (s *Session) stores(e *core.Entry) bool { return s.durable && (s.expiry > 0 || e.Share != "") }

// storeForGroups makes the session durable, because it has joined a shared group. The caller holds
// s.mu.
func (s *Session) storeForGroups() {
	if s.b.journal != nil && !s.durable && s.phase == PhaseOwned {
		s.b.journal.FirstShare(s)
		s.setDurable(true)
		s.b.journal.Replace(s)
	}
}

// storeOnConnect stores the session of a client that has just connected. If it was durable, it
// remains so until it ends, even if that is with this connection: the client may send QoS 2
// messages again that a failed node has delivered. The caller holds s.mu.
func (s *Session) storeOnConnect() {
	switch {
	case s.b.journal == nil || (!s.durable && s.expiry == 0):
	case s.durable && s.expiry > 0:
		s.LogMeta()
	default:
		s.setDurable(true)
		s.b.journal.Replace(s)
	}
}

// storeIfNew writes a persistent session that the store does not have yet, and reports whether it
// did so. prepare is called before that, with s.mu held.
func (s *Session) storeIfNew(expiry uint32, prepare func()) bool {
	s.lock()
	defer s.unlock()
	if s.durable || !s.phase.Lives() {
		return false
	}
	s.expiry = expiry
	prepare()
	s.setDurable(true)
	s.b.journal.Replace(s)
	return true
}

// prolong raises the Session Expiry Interval of a stored session for a client that is connecting,
// and reports whether it has. A shorter interval waits until the CONNECT is accepted.
func (s *Session) prolong(expiry uint32) bool {
	s.lock()
	defer s.unlock()
	if !s.isPersistent() || expiry <= s.expiry {
		return false
	}
	s.expiry = expiry
	s.LogMeta()
	return true
}

// setDurable sets whether the session is durable. The entries that it has are stored already, or
// need not be. The caller holds s.mu.
func (s *Session) setDurable(durable bool) {
	s.durable = durable
	s.queue.Hold(durable, s.queue.Last())
	s.mark(duePage)
}

// sendWhenStored sends waiting QoS 2 messages as soon as the journal has stored them. The caller
// holds s.mu.
func (s *Session) sendWhenStored() {
	seq, waiting := s.queue.Unstored()
	if !waiting || s.storing {
		return
	}
	s.storing = true
	stored := ack.NewPending(func(code packets.ReasonCode) {
		if code.IsError() {
			s.retryStore()
			return
		}
		s.lock()
		defer s.unlock()
		s.storing = false
		if s.isValid() {
			s.queue.Stored(seq)
			s.mark(dueSend)
		}
	})
	if !s.queue.MayAwaitStore() {
		stored.SetLinger(ack.MaxLinger)
	}
	s.b.journalOf(s.clientID).Enqueue(stored, ack.DurabilityQuorum)
}

// retryStore calls sendWhenStored again after a pause, because the journal could not store the
// messages and will try again. If the cluster has evicted this node, the session has ended here by
// then, and nothing is sent: another node has the session, does not know these messages, and may
// use their packet identifiers for others.
func (s *Session) retryStore() {
	time.AfterFunc(StoreRetryInterval, func() {
		s.lock()
		defer s.unlock()
		s.storing = false
		if s.phase.Lives() && s.b.life.Err() == nil {
			s.sendWhenStored()
		}
	})
}

// StoreRetryInterval is the pause before changes that failed are proposed again.
const StoreRetryInterval = time.Second

func (s *Session) logSubscription(sub *Subscription) {
	if s.durable {
		s.storePosition() // or sub would get the earlier broadcasts after a crash
		s.b.journal.Subscribed(s, sub)
	}
}

// storeSoon ends the write delay of changes for which nobody waits. The caller holds s.mu.
func (s *Session) storeSoon() {
	if s.durable {
		s.b.journalOf(s.clientID).later(func(packets.ReasonCode) {}, ack.DurabilityQuorum)
	}
}

// SetChanges attaches a store's record of the changes that it has not stored yet, or removes it if
// changes is nil. The caller holds s.mu.
func (s *Session) SetChanges(changes any) { s.changes = changes }

// Meta returns what every kind of store records about the session itself. The caller holds s.mu.
func (s *Session) Meta() *fsm.Meta {
	return &fsm.Meta{
		Expiry: s.expiry, DisconnectedAt: s.disconnectedUnix(), Creator: s.creator.get(),
	}
}

// NeedsStoring reports whether this node is responsible for storing the session. The caller holds
// s.mu.
func (s *Session) NeedsStoring() bool { return s.durable && s.phase.Lives() || s.isEnding() }

// AsChanges returns the changes that replace the stored session by this one.
func (s *Session) AsChanges() fsm.Changes {
	c := fsm.Changes{Forget: true, Subscriptions: s.EncodedSubscriptions()}
	if s.hasPosition {
		c.LastBroadcast = packets.Some(s.lastBroadcast)
	}
	if paged := s.queue.Paged(); paged != nil {
		c.Keep = fsm.Range{From: paged.From, Through: paged.Through}
		c.Ended = s.queue.sweepSet().EndedInRange(&s.queue.Session)
	}
	s.queue.EachStored(func(e *core.Entry) {
		if s.stores(e) && !c.Keep.Has(e.Seq) {
			c.Entries = append(c.Entries, *e)
		}
	})
	if s.expiry == 0 {
		return c
	}
	c.Received = make(map[uint16]fsm.Identifier)
	for _, id := range s.queue.Unreleased() {
		// The time at which the identifier was taken is already replicated, or is unknown.
		c.Received[id] = fsm.Identifier{Taken: true}
	}
	return c
}

// EncodedSubscriptions returns the encoded subscriptions by filter. The caller holds s.mu.
func (s *Session) EncodedSubscriptions() map[string][]byte {
	encoded := make(map[string][]byte, s.subs.Len())
	for sub := range s.subs.All() {
		encoded[sub.filter] = AppendSubscription(nil, sub)
	}
	return encoded
}
