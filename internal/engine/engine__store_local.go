package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// localStore stores the sessions of a broker without a cluster in its Storage. durable.go describes
// the records.
type localStore struct {
	noSteps
	log *writer
}

var _ sessionStore = (*localStore)(nil)

func (o *localStore) meta(s *session) {
	o.log.write(Op{
		Space: spaceSessions, Key: []byte(s.clientID),
		Value: s.creator.Append(appendMeta(record.New(), s)),
	})
}

// storeConnected stores that the client of a session is connected, if unsent messages wait for it.
// If the broker crashes after it has sent them, it marks them as duplicates after the restart
// [MQTT-3.3.1-1]. If the store fails, a member of a shared group does not get the QoS 2 messages
// until it works again: after a crash, the broker could otherwise hand them on to another member.
func (o *localStore) storeConnected(ctx context.Context, s *session) {
	fails := o.log.fails()
	s.mu.Lock()
	waits := false
	if s.durable {
		s.queue.Entries(func(e *core.Entry) { waits = waits || e.State == core.Queued })
	}
	if waits && !fails {
		away := s.disconnectedAt
		s.disconnectedAt = time.Time{}
		s.logMeta()
		s.disconnectedAt = away
	}
	s.mu.Unlock()
	if !waits || (!fails && s.b.journal.flush(ctx, DurabilityQuorum) == nil) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shares > 0 {
		s.queue.Hold(s.durable, 0)
	}
}

// storeBeforeWill stores a new persistent session before the will of its client. If the broker crashed
// with only the will in the store, it would publish the will without its delay, as after the end of
// a session.
func (o *localStore) storeBeforeWill(s *session, expiry uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.durable && s.phase.lives() {
		s.expiry = expiry
		s.setDurable(true)
		o.replace(s)
	}
}

// awaitForgotten returns when the store has forgotten a session that has ended. After a crash, the
// client could otherwise find it in place of its next one.
func (o *localStore) awaitForgotten(ctx context.Context) {
	// an error means that the store fails, or that the broker stops
	_ = await(ctx, func(a *pending) { o.await(a, DurabilityQuorum) })
}

func (o *localStore) beginExchange(s *session) bool {
	lasts := s.checkPersistent()
	if lasts {
		o.log.beginAtomic()
	}
	return lasts
}

func (o *localStore) endExchange() { o.log.endAtomic() }

func (o *localStore) awaitTaker(r *routed) { o.awaitDespiteFailure(r.pending(), r.durability) }

func (o *localStore) kvWriter() *writer { return o.log }

func (o *localStore) replace(s *session) {
	ops := append([]Op{{Space: sessionSpace(s.clientID)}}, s.wholeOps()...)
	o.log.write(ops...)
	o.meta(s)
}

func (o *localStore) forget(s *session) {
	o.log.write(Op{Space: sessionSpace(s.clientID)},
		Op{Space: spaceSessions, Key: []byte(s.clientID)})
}

func (o *localStore) subscribed(s *session, sub *subscription) {
	o.log.write(subscriptionOp(s.clientID, sub))
}

func (o *localStore) unsubscribed(s *session, filter string) {
	o.log.write(unsubscribedOp(s.clientID, filter))
}

func (o *localStore) enqueued(s *session, e *core.Entry) { o.log.write(entryOp(s.clientID, e)) }

func (o *localStore) sent(s *session, e *core.Entry) { o.log.write(stateOp(s.clientID, e)) }

func (o *localStore) pubRecReceived(s *session, e *core.Entry) { o.log.write(stateOp(s.clientID, e)) }

func (o *localStore) entryEnded(s *session, e *core.Entry) { o.log.write(endOps(s.clientID, e)...) }

func (o *localStore) received(s *session, packetID uint16) {
	o.log.write(receivedOp(s.clientID, packetID, true))
}

func (o *localStore) completed(s *session, packetID uint16) {
	o.log.write(receivedOp(s.clientID, packetID, false))
}

func (o *localStore) await(a *pending, d Durability) {
	if d != DurabilityMemory {
		o.log.await(a)
	}
}

func (o *localStore) awaitDespiteFailure(a *pending, d Durability) {
	if d != DurabilityMemory {
		o.log.awaitDespiteFailure(a)
	}
}

func (o *localStore) enqueue(a *pending, _ Durability) { o.log.enqueue(a) }

func (o *localStore) throttle(ctx context.Context) { o.log.throttle(ctx) }

func (o *localStore) reserve(ctx context.Context, bytes int) error { return o.log.reserve(ctx, bytes) }

func (o *localStore) unreserve(bytes int) { o.log.release(bytes) }

// acksWhenStored handles a QoS 2 message that the client sends again after it could not be
// stored: the message is answered when the store works. The caller holds s.mu.
func (o *localStore) acksWhenStored(s *session, slot ackSlot) bool {
	again := new(ackResult)
	slot.pending = again
	s.queue.SetToken(slot.id, again)
	a := newPending(func(code packets.ReasonCode) {
		s.mu.Lock()
		token, _ := s.queue.Pending(slot.id)
		s.mu.Unlock()
		if token == any(again) && !code.IsError() {
			// otherwise the client has sent PUBREL, or the broker stops
			s.resolve(slot, code)
		}
	})
	o.log.enqueueDespiteFailure(a)
	return true
}

// storeWill stores a will before its CONNECT is answered. While the store fails, the CONNECT does
// not wait: the will is stored when the store works again, or not at all if the journal is full.
func (o *localStore) storeWill(ctx context.Context, s *session, expiry uint32, w *will, d Durability) {
	if w.delay > 0 && expiry > 0 {
		o.storeBeforeWill(s, expiry)
	}
	if o.log.full() {
		return
	}
	b := s.b
	b.wills.mu.Lock()
	b.wills.last++
	number := b.wills.last
	b.wills.mu.Unlock()
	w.mu.Lock()
	w.stored = number
	o.log.write(w.op(0))
	w.mu.Unlock()
	if !o.log.fails() {
		_ = b.journal.flush(ctx, d) // an error means that the store has begun to fail
	}
}

func newLocalJournal(own *writer) *journal { return &journal{&localStore{log: own}} }
