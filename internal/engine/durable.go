package engine

import (
	"encoding/binary"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Records of sessions and retained messages in a Storage:
//
//	Space "sessions"          key ClientID           → Session Expiry Interval, time of disconnection
//	Space "session/ClientID"  key "q" + number       → an entry of the queue
//	                          key "p" + number       → its packet identifier and state, once it was sent
//	                          key "r" + identifier   → a QoS 2 message received and not released
//	                          key "s" + filter       → a subscription
//	Space "retained"          key TopicName          → the message
//	Space "wills"             see willstore.go

const (
	spaceSessions = "sessions"
	spaceRetained = "retained"
)

func sessionSpace(id string) string { return sessionPrefix + id }

func numberKey(kind byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kind}, n) }

func receivedKey(id uint16) []byte { return binary.BigEndian.AppendUint16([]byte{'r'}, id) }

func entryOp(client string, e *core.Entry) Op {
	return Op{
		Space: sessionSpace(client), Key: numberKey('q', e.Seq),
		Value: record.AppendEntry(record.New(), e),
	}
}

func stateOp(client string, e *core.Entry) Op {
	v := codec.AppendUint(record.New(), uint64(e.PacketID))
	return Op{
		Space: sessionSpace(client), Key: numberKey('p', e.Seq),
		Value: append(v, byte(e.State)),
	}
}

func endOps(client string, e *core.Entry) []Op {
	ops := []Op{{Space: sessionSpace(client), Key: numberKey('q', e.Seq)}}
	if e.PacketID != 0 {
		ops = append(ops, Op{Space: sessionSpace(client), Key: numberKey('p', e.Seq)})
	}
	return ops
}

func receivedOp(client string, packetID uint16, taken bool) Op {
	op := Op{Space: sessionSpace(client), Key: receivedKey(packetID)}
	if taken {
		op.Value = []byte{}
	}
	return op
}

// wholeOps returns the Ops that write the subscriptions, messages and received identifiers into
// an empty Space. The caller holds s.mu.
func (s *session) wholeOps() (ops []Op) {
	for _, sub := range s.subs {
		ops = append(ops, subscriptionOp(s.clientID, sub))
	}
	s.core.Kept(func(e *core.Entry) {
		if !s.keeps(e) {
			return
		}
		ops = append(ops, entryOp(s.clientID, e))
		if e.PacketID != 0 {
			ops = append(ops, stateOp(s.clientID, e))
		}
	})
	if s.expiry > 0 {
		for _, id := range s.core.Unreleased() {
			ops = append(ops, receivedOp(s.clientID, id, true))
		}
	}
	return ops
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

// appendMeta appends the Session Expiry Interval and awaySince. The caller holds s.mu.
func appendMeta(b []byte, s *session) []byte {
	return codec.AppendUint(codec.AppendUint(b, uint64(s.expiry)), uint64(s.awaySince()))
}

// awaySince returns the time of disconnection in Unix seconds, or 0 while the client is
// connected. It is rounded up, so that the session does not expire too early. The caller holds
// s.mu.
func (s *session) awaySince() int64 {
	if s.conn != nil || s.away.IsZero() {
		return 0
	}
	return s.away.Add(time.Second - 1).Unix()
}

// A session is durable if the journal stores at least a part of it. That is so if it outlives its
// connection, or has outlived an earlier one. It is also so if it is a member of a shared group:
// then its messages of the group are stored until the client has acknowledged them, so that another
// member gets them if this node is lost (guarantee 7). If the session ends with its connection,
// nothing else of it is stored.

// isLasting reports whether the session is stored and outlives its connection. The caller holds
// s.mu.
func (s *session) isLasting() bool { return s.durable && s.expiry > 0 }

// lasts is isLasting for a caller that does not hold s.mu.
func (s *session) lasts() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isLasting()
}

// keeps reports whether the journal stores an entry. The caller holds s.mu.
func (s *session) keeps(e *core.Entry) bool { return s.durable && (s.expiry > 0 || e.Share != "") }

// keepShares makes the session durable, because it has joined a shared group. The caller holds
// s.mu.
func (s *session) keepShares() {
	if s.b.journal != nil && !s.durable && s.phase == phaseHome {
		s.b.journal.firstShare(s)
		s.setDurable(true)
		s.b.journal.whole(s)
	}
}

// keepOn stores the session of a client that has just connected. If it was durable, it remains so
// until it ends, even if that is with this connection: the client may send QoS 2 messages again
// that a lost node has delivered. The caller holds s.mu.
func (s *session) keepOn() {
	switch {
	case s.b.journal == nil || (!s.durable && s.expiry == 0):
	case s.durable && s.expiry > 0:
		s.logMeta()
	default:
		s.setDurable(true)
		s.b.journal.whole(s)
	}
}

// setDurable sets whether the session is durable. The entries that it has are stored already, or
// need not be. The caller holds s.mu.
func (s *session) setDurable(durable bool) {
	s.durable = durable
	s.core.Hold(durable, s.core.Last())
}

// awaitKept sends waiting QoS 2 messages as soon as the journal has stored them. The caller holds
// s.mu.
func (s *session) awaitKept() {
	seq, waiting := s.core.Unstored()
	if !waiting || s.storing {
		return
	}
	s.storing = true
	s.b.journal.later(func(code packets.ReasonCode) {
		if code.IsError() {
			s.keepAgain()
			return
		}
		s.mu.Lock()
		s.storing = false
		if !s.isValid() {
			s.mu.Unlock()
			return
		}
		s.core.Stored(seq)
		s.pump(s.b.nano())
		c := s.conn
		s.mu.Unlock()
		if c != nil {
			c.flush()
		}
	}, DurabilityQuorum)
}

// keepAgain calls awaitKept again after a pause, because the journal could not store the messages
// and will try again. If the cluster has removed this node, the session has ended here by then,
// and nothing is sent: another node has the session, does not know these messages, and may use
// their packet identifiers for others.
func (s *session) keepAgain() {
	time.AfterFunc(replicationRetry, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.storing = false
		if s.phase.lives() && s.b.life.Err() == nil {
			s.awaitKept()
		}
	})
}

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

func unsubscribedOp(client, filter string) Op {
	return Op{Space: sessionSpace(client), Key: append([]byte{'s'}, filter...)}
}

func subscriptionOp(client string, sub *subscription) Op {
	return Op{
		Space: sessionSpace(client), Key: append([]byte{'s'}, sub.filter...),
		Value: appendSubscription(record.New(), sub),
	}
}

const (
	subNoLocal = 1 << (2 + iota) // the lower two bits are the QoS
	subRetainAsPublished
	subHandlingShift = 4
	subHasEarlier    = 1 << 6
)

func appendSubscription(b []byte, sub *subscription) []byte {
	flags := byte(sub.qos) | sub.retainHandling<<subHandlingShift
	if sub.noLocal {
		flags |= subNoLocal
	}
	if sub.retainAsPublished {
		flags |= subRetainAsPublished
	}
	if sub.earlier != nil {
		flags |= subHasEarlier
	}
	b = append(b, flags)
	b = codec.AppendString(b, sub.filter)
	b = codec.AppendUint(b, uint64(len(sub.ids)))
	for _, id := range sub.ids {
		b = codec.AppendUint(b, uint64(id))
	}
	if sub.earlier != nil {
		b = sub.earlier.appendTo(b)
	}
	return b
}

// readSubscription reads what appendSubscription wrote. It returns nil without an error for a
// subscription that this broker does not allow.
func (b *Broker) readSubscription(r *codec.Reader) (*subscription, error) {
	flags := r.Byte()
	p := packets.Subscription{
		QoS: packets.QoS(flags & 3), NoLocal: flags&subNoLocal != 0,
		RetainAsPublished: flags&subRetainAsPublished != 0,
		RetainHandling:    flags >> subHandlingShift & 3, TopicFilter: r.String(),
	}
	var ids []uint32
	for range r.Count() {
		ids = append(ids, r.Uint32())
	}
	var earlier *earlierBatches
	if flags&subHasEarlier != 0 {
		earlier = readEarlierBatches(r)
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	sub, err := b.parseSubscription(&p, ids)
	if err != nil {
		// The broker's Capabilities have been reduced since the client subscribed.
		b.log.Warn("a stored subscription is no longer valid and is removed",
			"topic", p.TopicFilter, "error", err)
		return nil, nil
	}
	sub.earlier = earlier
	return sub, nil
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
	return &fsm.Meta{Expiry: s.expiry, Away: s.awaySince(), Creator: s.creator}
}

// needsStoring reports whether this node is responsible for storing the session. The caller holds
// s.mu.
func (s *session) needsStoring() bool { return s.durable && s.phase.lives() || s.isEnding() }

// wholeSession returns the complete session as changes of an empty one.
func (s *session) wholeSession() fsm.Changes {
	c := fsm.Changes{Forget: true, Subscriptions: s.encodedSubscriptions()}
	s.core.Kept(func(e *core.Entry) {
		if s.keeps(e) {
			c.Entries = append(c.Entries, *e)
		}
	})
	if s.expiry == 0 {
		return c
	}
	c.Received = make(map[uint16]fsm.Identifier)
	for _, id := range s.core.Unreleased() {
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
