package engine

import (
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Each system session counts how much of its queue belongs to each tenant; see
// backpressure.SystemLimit.

// tenantOfMessage returns the tenant of a message's topic, or else that of its publisher, or "".
func (b *Broker) tenantOfMessage(m *core.Message) string {
	topic, publisher := m.TopicName, m.Publisher
	if naming.IsReserved(topic) && b.cfg.Unwrap != nil {
		topic, publisher = b.cfg.Unwrap(topic, m.Payload)
	}
	tenant, _ := naming.SplitTenant(topic)
	if tenant == "" {
		tenant, _ = naming.SplitTenant(publisher)
	}
	return tenant
}

func (b *Broker) hasQueueLimit(tenant string) bool {
	return b.tenants.Policy(tenant).QueuedBytes > 0
}

// count counts an entry that enters the queue, if n is 1, or leaves it, if n is -1. q may be nil.
func (q *SystemQueue) count(e *core.Entry, n int) {
	if q != nil {
		q.countForTenant(e, n)
	}
}

func (q *SystemQueue) countForTenant(e *core.Entry, n int) {
	if q.rules.CountsTenants() && q.s.charge.IsOpen() && e.Seq != 0 {
		size := limits.Size{Len: n, Bytes: n * e.Msg.Cost()}
		q.rules.Count(e.Seq, q.s.b.tenantOfMessage(e.Msg), size)
	}
}

// recountRetry is the pause while a queue cannot be read, because it is still arriving.
const recountRetry = 50 * time.Millisecond

// startRecount starts the goroutine that reads the queue until the counts are right.
func (q *SystemQueue) startRecount() {
	s, b := q.s, q.s.b
	if b.life == nil || b.life.Err() != nil {
		return
	}
	q.isRecounting = true
	b.wg.Go(func() {
		for again := true; again; {
			began := time.Now()
			pause := recountRetry
			if s.isComplete() {
				s.Visit(q.readForRecount)
				pause = expiryPause(began)
			}
			again = syncx.Sleep(b.life, pause)
			s.Visit(func() {
				again = again && s.charge.IsOpen() && q.rules.NeedsRecount(s.queueSize())
				q.isRecounting = again
			})
		}
	})
}

// readForRecount reads the queue, and replaces the counts unless that fails.
func (q *SystemQueue) readForRecount() {
	s := q.s
	if !q.rules.NeedsRecount(s.queueSize()) {
		return
	}
	q.rules.BeginRecount(s.queue.Last())
	err := s.queue.each(s.b.life, 0, math.MaxUint64, func(e *core.Entry) bool {
		return q.rules.Recount(e.Seq, s.b.tenantOfMessage(e.Msg), e.Msg.Cost())
	})
	if q.rules.EndRecount(err == nil && s.charge.IsOpen()) {
		q.sizeChanged()
	}
}

// ReviewWaiting implements limits.TenantEngine.
func (b *tenantSource) ReviewWaiting() {
	b.system.SawTenant()
	syncx.Notify(b.system.review)
}

// reviewWaiting serves ReviewWaiting until the broker stops. A review visits all tenants in the
// queues, so a pause follows it, in which the changes of many tenants collect for the next review.
func (b *Broker) reviewWaiting() {
	for {
		select {
		case <-b.system.review:
			began := time.Now()
			b.reviewSystemQueues()
			syncx.Sleep(b.life, min(20*time.Since(began), time.Second))
		case <-b.life.Done():
			return
		}
	}
}
