package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A session is durable if the journal stores at least a part of it. That is so if it outlives its
// connection, or has outlived an earlier one. It is also so if it is a member of a shared group:
// then its messages of the group are stored until the client has acknowledged them, so that another
// member gets them if this node fails (guarantee 7). If the session ends with its connection,
// nothing else of it is stored.

// SessionLog implements core.Log. It passes changes of the queue to the journal, and reports
// dropped messages. All methods are called with s.mu held.
type SessionLog Session

var _ core.Log = (*SessionLog)(nil)

// Enqueued records that an entry was added to the queue.
func (l *SessionLog) Enqueued(e *core.Entry) {
	if l.own != nil {
		(*Session)(l).countOwn(e, 1)
	}
	(*Session)(l).queueChanged()
	if l.b.access.HasAuthorizer() {
		(*Session)(l).noteUnchecked(e)
	}
	if e.Redelivered {
		(*Session)(l).expectCopy(e)
	}
	if e.SharesBody {
		l.b.bodies.Acquire(e.Msg)
	}
	if (*Session)(l).stores(e) {
		l.b.journal.Enqueued((*Session)(l), e)
		(*Session)(l).noteIfLong()
		if l.conn == nil {
			(*Session)(l).page(0) // the time matters only for a connected client
		}
	}
}

// Sent records that an entry was sent to the client.
func (l *SessionLog) Sent(e *core.Entry) {
	if (*Session)(l).stores(e) {
		l.b.journal.Sent((*Session)(l), e)
	}
}

// PubRecReceived records the client's PUBREC for an entry.
func (l *SessionLog) PubRecReceived(e *core.Entry) {
	if (*Session)(l).stores(e) {
		l.b.journal.PubRecReceived((*Session)(l), e)
	}
}

// Received records the packet identifier of a QoS 2 message from the client.
func (l *SessionLog) Received(packetID uint16) {
	if (*Session)(l).isPersistent() {
		l.b.journal.Received((*Session)(l), packetID)
	}
}

// Completed records that the client has released a packet identifier.
func (l *SessionLog) Completed(packetID uint16) {
	if (*Session)(l).isPersistent() {
		l.b.journal.Completed((*Session)(l), packetID)
	}
}

// Ended records that an entry has left the queue, and reports it if it was dropped.
func (l *SessionLog) Ended(e *core.Entry, why core.Why) {
	if l.own != nil {
		(*Session)(l).countOwn(e, -1)
	}
	(*Session)(l).queueChanged()
	(*Session)(l).entryEnded(e, why)
	if l.b.cluster != nil {
		(*Session)(l).recordAcked(e, why)
		(*Session)(l).expectNoCopy(e)
	}
	// An entry that shares its body is in the store, even if the session no longer outlives its
	// connection.
	if e.Seq != 0 && (e.SharesBody || (*Session)(l).stores(e)) {
		l.b.journal.EntryEnded((*Session)(l), e)
	}
	if e.Seq != 0 && e.SharesBody {
		(*Session)(l).releaseBody(e)
	}
	if (why == core.Withdrawn || why == core.Requeued) && e.Share != "" && e.IsRedeliverable() {
		l.b.withdrawals.notify(e)
	}
	if e.Source == core.FromStream && !(*Session)(l).streamEntryEnded(e, why) {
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
		(*Session)(l).recordDropAtLimit(e)
		if e.Share == "" { // otherwise another member of the group may take it
			(*Session)(l).noteDrop(e, reason)
		}
	case core.InDoubt:
		reason = metrics.DropOffline
	case core.Acknowledged, core.SentOnce, core.Withdrawn, core.Requeued:
		return // the client or another entry has the message
	case core.Withheld, core.Removed:
		return // whoever has decided it reports it
	}
	dropped := metrics.DroppedEvent{
		ClientID: l.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS,
		Reason: reason,
	}
	if why == core.QueueFull && (*Session)(l).isProtected() {
		l.b.drops.DropFor(health.OfQueue(l.clientID), e.QoS > 0, dropped)
		return
	}
	l.b.drops.Drop(dropped)
}

// dropReserved removes a reserved entry, and reports it as dropped. The caller holds s.mu.
func (s *Session) dropReserved(e *core.Entry, reason metrics.DropReason, why health.Cause) {
	s.noteDrop(e, reason) // first, so that no crash stores only the removal
	s.queue.RemoveReserved(e.Seq)
	s.reportDrop(e, reason, why)
}

func (s *Session) reportDrop(e *core.Entry, reason metrics.DropReason, why health.Cause) {
	if e.Source == core.FromStream {
		return // its reader gets it from the stream again
	}
	s.b.drops.DropFor(why, e.QoS > 0, metrics.DroppedEvent{
		ClientID: s.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS, Reason: reason,
	})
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
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isPersistent()
}

// stores reports whether the journal stores an entry. The caller holds s.mu.
func (s *Session) stores(e *core.Entry) bool { return s.durable && (s.expiry > 0 || e.Share != "") }

// storeForGroups makes the session durable, because it has joined a shared group. The caller holds
// s.mu.
func (s *Session) storeForGroups() {
	if s.b.journal != nil && !s.durable && s.phase == phase.Owned {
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

// prolong raises the Session Expiry Interval of a stored session for a client that is connecting,
// and reports whether it has. A shorter interval waits until the CONNECT is accepted.
func (s *Session) prolong(expiry uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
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
		s.mu.Lock()
		s.storing = false
		if !s.isValid() {
			s.mu.Unlock()
			return
		}
		s.queue.Stored(seq)
		s.sendQueued(s.b.Nano())
		c := s.conn
		s.mu.Unlock()
		if c != nil {
			c.Flush()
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
		s.mu.Lock()
		defer s.mu.Unlock()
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

func (s *Session) logUnsubscribed(filter string) {
	if s.durable {
		s.b.journal.Unsubscribed(s, filter)
	}
}

// Visit calls fn with the session's lock held, as the session calls the methods of its store. So
// fn may use what those may use. It must not block.
func (s *Session) Visit(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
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
		c.Ended = s.paging.sweepSet().EndedInRange(&s.queue)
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
