package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// ownStore stores the sessions of a broker without a cluster in its Storage. durable.go describes
// the records.
type ownStore struct {
	noSteps
	log *storeLog
}

var _ sessionStore = (*ownStore)(nil)

func (o *ownStore) meta(s *session) {
	o.log.write(Op{
		Space: spaceSessions, Key: []byte(s.clientID),
		Value: s.creator.Append(appendMeta(record.New(), s)),
	})
}

// keepConnected stores that the client of a session is connected, if unsent messages wait for it.
// If the broker crashes after it has sent them, it marks them as duplicates after the restart
// [MQTT-3.3.1-1]. If the store fails, a member of a shared group does not get the QoS 2 messages
// until it works again: after a crash, the broker could otherwise hand them on to another member.
func (o *ownStore) keepConnected(ctx context.Context, s *session) {
	fails := o.log.fails()
	s.mu.Lock()
	waits := false
	if s.durable {
		s.core.Entries(func(e *core.Entry) { waits = waits || e.State == core.Queued })
	}
	if waits && !fails {
		away := s.away
		s.away = time.Time{}
		s.logMeta()
		s.away = away
	}
	s.mu.Unlock()
	if !waits || (!fails && s.b.journal.flush(ctx, DurabilityQuorum) == nil) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shares > 0 {
		s.core.Hold(s.durable, 0)
	}
}

// keepWithWill stores a new persistent session before the will of its client. If the broker crashed
// with only the will in the store, it would publish the will without its delay, as after the end of
// a session.
func (o *ownStore) keepWithWill(s *session, expiry uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.durable && s.phase.lives() {
		s.expiry = expiry
		s.setDurable(true)
		o.whole(s)
	}
}

// awaitForgotten returns when the store has forgotten a session that has ended. After a crash, the
// client could otherwise find it in place of its next one.
func (o *ownStore) awaitForgotten(ctx context.Context) {
	// an error means that the store fails, or that the broker stops
	_ = awaitAcceptance(ctx, func(a *acceptance) { o.await(a, DurabilityQuorum) })
}

func (o *ownStore) beginExchange(s *session) bool {
	lasts := s.lasts()
	if lasts {
		o.log.beginExchange()
	}
	return lasts
}

func (o *ownStore) endExchange() { o.log.endExchange() }

func (o *ownStore) awaitTaker(r *routing) { o.awaitPatient(r.acceptance(), r.durability) }

func (o *ownStore) storeLog() *storeLog { return o.log }

func (o *ownStore) whole(s *session) {
	ops := append([]Op{{Space: sessionSpace(s.clientID)}}, s.wholeOps()...)
	o.log.write(ops...)
	o.meta(s)
}

func (o *ownStore) forget(s *session) {
	o.log.write(Op{Space: sessionSpace(s.clientID)},
		Op{Space: spaceSessions, Key: []byte(s.clientID)})
}

func (o *ownStore) subscribed(s *session, sub *subscription) {
	o.log.write(subscriptionOp(s.clientID, sub))
}

func (o *ownStore) unsubscribed(s *session, filter string) {
	o.log.write(unsubscribedOp(s.clientID, filter))
}

func (o *ownStore) enqueued(s *session, e *core.Entry) { o.log.write(entryOp(s.clientID, e)) }

func (o *ownStore) sent(s *session, e *core.Entry) { o.log.write(stateOp(s.clientID, e)) }

func (o *ownStore) pubRecReceived(s *session, e *core.Entry) { o.log.write(stateOp(s.clientID, e)) }

func (o *ownStore) entryEnded(s *session, e *core.Entry) { o.log.write(endOps(s.clientID, e)...) }

func (o *ownStore) received(s *session, packetID uint16) {
	o.log.write(receivedOp(s.clientID, packetID, true))
}

func (o *ownStore) completed(s *session, packetID uint16) {
	o.log.write(receivedOp(s.clientID, packetID, false))
}

func (o *ownStore) await(a *acceptance, d Durability) {
	if d != DurabilityMemory {
		o.log.await(a)
	}
}

func (o *ownStore) awaitPatient(a *acceptance, d Durability) {
	if d != DurabilityMemory {
		o.log.awaitPatient(a)
	}
}

func (o *ownStore) enqueue(a *acceptance, _ Durability) { o.log.enqueue(a) }

func (o *ownStore) admit(ctx context.Context) { o.log.admit(ctx) }

func (o *ownStore) enter(ctx context.Context, bytes int) error { return o.log.enter(ctx, bytes) }

func (o *ownStore) giveBack(bytes int) { o.log.giveBack(bytes) }
