package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// sessionLog implements core.Log. It passes changes of the queue to the journal, and reports
// dropped messages. All methods are called with s.mu held.
type sessionLog session

var _ core.Log = (*sessionLog)(nil)

func (l *sessionLog) Enqueued(e *core.Entry) {
	(*session)(l).updateQueuedBytes()
	if (*session)(l).stores(e) {
		l.b.journal.enqueued((*session)(l), e)
	}
}

func (l *sessionLog) Sent(e *core.Entry) {
	if (*session)(l).stores(e) {
		l.b.journal.sent((*session)(l), e)
	}
}

func (l *sessionLog) PubRecReceived(e *core.Entry) {
	if (*session)(l).stores(e) {
		l.b.journal.pubRecReceived((*session)(l), e)
	}
}

func (l *sessionLog) Received(packetID uint16) {
	if (*session)(l).isPersistent() {
		l.b.journal.received((*session)(l), packetID)
	}
}

func (l *sessionLog) Completed(packetID uint16) {
	if (*session)(l).isPersistent() {
		l.b.journal.completed((*session)(l), packetID)
	}
}

func (l *sessionLog) Ended(e *core.Entry, why core.Why) {
	(*session)(l).updateQueuedBytes()
	if l.b.cluster != nil {
		(*session)(l).recordAcked(e, why)
	}
	if e.Seq != 0 && (*session)(l).stores(e) {
		l.b.journal.entryEnded((*session)(l), e)
	}
	var reason DropReason
	switch why {
	case core.Refused:
		reason = DropRefused
	case core.Expired:
		reason = DropExpired
	case core.Outside:
		reason = DropNotAuthorized
	case core.TooLarge:
		reason = DropTooLarge
	case core.QueueFull:
		reason = DropQueueFull
	default:
		return
	}
	l.b.Drop(DroppedEvent{
		ClientID: l.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS,
		Reason: reason,
	})
}

// logMeta stores the expiry and the time of disconnection of a durable session, and deletes the
// records of any other. The caller holds s.mu.
func (s *session) logMeta() {
	switch {
	case s.b.journal == nil || !s.phase.lives():
	case s.durable:
		s.b.journal.meta(s)
	default:
		s.b.journal.forget(s)
	}
}

// disconnectedUnix returns the time of disconnection in Unix seconds, or 0 while the client is
// connected. It is rounded up, so that the session does not expire too early. The caller holds
// s.mu.
func (s *session) disconnectedUnix() int64 {
	if s.conn != nil || s.disconnectedAt.IsZero() {
		return 0
	}
	return s.disconnectedAt.Add(time.Second - 1).Unix()
}

// isPersistent reports whether the session is stored and outlives its connection. The caller holds
// s.mu.
func (s *session) isPersistent() bool { return s.durable && s.expiry > 0 }

// checkPersistent is isPersistent for a caller that does not hold s.mu.
func (s *session) checkPersistent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isPersistent()
}

// stores reports whether the journal stores an entry. The caller holds s.mu.
func (s *session) stores(e *core.Entry) bool { return s.durable && (s.expiry > 0 || e.Share != "") }

// storeForGroups makes the session durable, because it has joined a shared group. The caller holds
// s.mu.
func (s *session) storeForGroups() {
	if s.b.journal != nil && !s.durable && s.phase == phaseOwned {
		s.b.journal.firstShare(s)
		s.setDurable(true)
		s.b.journal.replace(s)
	}
}

// storeOnConnect stores the session of a client that has just connected. If it was durable, it remains so
// until it ends, even if that is with this connection: the client may send QoS 2 messages again
// that a lost node has delivered. The caller holds s.mu.
func (s *session) storeOnConnect() {
	switch {
	case s.b.journal == nil || (!s.durable && s.expiry == 0):
	case s.durable && s.expiry > 0:
		s.logMeta()
	default:
		s.setDurable(true)
		s.b.journal.replace(s)
	}
}

// setDurable sets whether the session is durable. The entries that it has are stored already, or
// need not be. The caller holds s.mu.
func (s *session) setDurable(durable bool) {
	s.durable = durable
	s.queue.Hold(durable, s.queue.Last())
}

// sendWhenStored sends waiting QoS 2 messages as soon as the journal has stored them. The caller holds
// s.mu.
func (s *session) sendWhenStored() {
	seq, waiting := s.queue.Unstored()
	if !waiting || s.storing {
		return
	}
	s.storing = true
	s.b.journal.later(func(code packets.ReasonCode) {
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
		s.pump(s.b.nano())
		c := s.conn
		s.mu.Unlock()
		if c != nil {
			c.flush()
		}
	}, DurabilityQuorum)
}

// retryStore calls awaitKept again after a pause, because the journal could not store the messages
// and will try again. If the cluster has removed this node, the session has ended here by then,
// and nothing is sent: another node has the session, does not know these messages, and may use
// their packet identifiers for others.
func (s *session) retryStore() {
	time.AfterFunc(storeRetryInterval, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.storing = false
		if s.phase.lives() && s.b.life.Err() == nil {
			s.sendWhenStored()
		}
	})
}

// storeRetryInterval is the pause before changes that failed are proposed again.
const storeRetryInterval = time.Second

func (s *session) logSubscription(sub *subscription) {
	if s.durable {
		s.b.journal.subscribed(s, sub)
	}
}

func (s *session) logUnsubscribed(filter string) {
	if s.durable {
		s.b.journal.unsubscribed(s, filter)
	}
}

// visit calls fn with the session's lock held, as the session calls the methods of its store. So
// fn may use what those may use. It must not block.
func (s *session) visit(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

// setChanges attaches a store's record of the changes that it has not stored yet, or removes it if
// changes is nil. The caller holds s.mu.
func (s *session) setChanges(changes any) { s.changes = changes }

// meta returns what the replicated log records about the session itself. The caller holds s.mu.
func (s *session) meta() *fsm.Meta {
	return &fsm.Meta{Expiry: s.expiry, Away: s.disconnectedUnix(), Creator: s.creator}
}

// needsStoring reports whether this node is responsible for storing the session. The caller holds
// s.mu.
func (s *session) needsStoring() bool { return s.durable && s.phase.lives() || s.isEnding() }

// asChanges returns the complete session as changes of an empty one.
func (s *session) asChanges() fsm.Changes {
	c := fsm.Changes{Forget: true, Subscriptions: s.encodedSubscriptions()}
	s.queue.Kept(func(e *core.Entry) {
		if s.stores(e) {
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

// encodedSubscriptions returns the encoded subscriptions by filter. The caller holds s.mu.
func (s *session) encodedSubscriptions() map[string][]byte {
	encoded := make(map[string][]byte, len(s.subs))
	for filter, sub := range s.subs {
		encoded[filter] = appendSubscription(nil, sub)
	}
	return encoded
}
