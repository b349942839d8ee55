package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Each of the broker's own sessions counts how much of its queue belongs to each tenant; see
// ownqueue.Queue.

// tenantOfMessage returns the tenant of a message's topic, or else that of its publisher, or "".
func (b *Broker) tenantOfMessage(m *core.Message) string {
	topic, publisher := m.TopicName, m.Publisher
	if isReserved(topic) && b.cfg.Unwrap != nil {
		topic, publisher = b.cfg.Unwrap(topic, m.Payload)
	}
	tenant, _ := tenancy.Split(topic)
	if tenant == "" {
		tenant, _ = tenancy.Split(publisher)
	}
	return tenant
}

func (b *Broker) hasQueueLimit(tenant string) bool {
	return b.tenants.Policy(tenant).QueuedBytes > 0
}

// countOwn counts an entry that enters the queue, if n is 1, or leaves it, if n is -1. The caller
// holds s.mu.
func (s *Session) countOwn(e *core.Entry, n int) {
	if s.own.CountsTenants() && s.charge.IsOpen() && e.Seq != 0 {
		s.own.Count(e.Seq, s.b.tenantOfMessage(e.Msg), quota.Size{Len: n, Bytes: n * e.Msg.Cost()})
	}
}

// recountRetry is the pause while a queue cannot be read, because it is still arriving.
const recountRetry = 50 * time.Millisecond

// startRecount starts the goroutine that reads the queue until the counts are right. The caller
// holds s.mu.
func (s *Session) startRecount() {
	b := s.b
	if b.life == nil || b.life.Err() != nil {
		return
	}
	s.own.isRecounting = true
	b.wg.Go(func() {
		for again := true; again; {
			began := time.Now()
			pause := recountRetry
			if s.isComplete() {
				s.readForRecount()
				pause = expiryPause(began)
			}
			again = syncx.Sleep(b.life, pause)
			s.Visit(func() {
				again = again && s.charge.IsOpen() && s.own.NeedsRecount(s.queueSize())
				s.own.isRecounting = again
			})
		}
	})
}

// readForRecount reads the queue, and replaces the counts unless that fails.
func (s *Session) readForRecount() {
	s.mu.Lock()
	needed := s.own.NeedsRecount(s.queueSize())
	if needed {
		s.own.BeginRecount(s.queue.Last())
	}
	s.mu.Unlock()
	if !needed {
		return
	}
	err := s.eachEntryAfter(s.b.life, 0, func(e *core.Entry) bool {
		return s.own.Recount(e.Seq, s.b.tenantOfMessage(e.Msg), e.Msg.Cost())
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.own.EndRecount(err == nil && s.charge.IsOpen()) {
		s.ownChanged()
	}
}

// ReviewWaiting implements tenancy.Engine.
func (b *tenantSource) ReviewWaiting() {
	b.own.SawTenant()
	syncx.Notify(b.own.review)
}

// reviewWaiting serves ReviewWaiting until the broker stops. A review visits all tenants in the
// queues, so a pause follows it, in which the changes of many tenants collect for the next review.
func (b *Broker) reviewWaiting() {
	for {
		select {
		case <-b.own.review:
			began := time.Now()
			b.reviewOwnQueues()
			syncx.Sleep(b.life, min(20*time.Since(began), time.Second))
		case <-b.life.Done():
			return
		}
	}
}
