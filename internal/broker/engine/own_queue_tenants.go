package engine

import (
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Each of the broker's own sessions counts how much of its queue belongs to each tenant. It counts
// a message when it enters and when it leaves. The counts are not stored. After a start, a move, a
// failover or a restore, they therefore do not add up to the size of the queue, and the session
// reads its queue once.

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

func (o *ownQueue) countsTenants() bool { return !o.unused && !o.isForgotten && !o.isStream }

// countOwn counts an entry that enters the queue, if n is 1, or leaves it, if n is -1. The caller
// holds s.mu.
func (s *Session) countOwn(e *core.Entry, n int) {
	o := s.own
	if !o.countsTenants() || s.charge.account == nil || e.Seq == 0 {
		return
	}
	tenant := s.b.tenantOfMessage(e.Msg)
	change := quota.Size{Len: n, Bytes: n * e.Msg.Cost()}
	o.parts.Add(tenant, change)
	if r := o.recount; r != nil && r.sizes != nil {
		r.change(e.Seq, tenant, change)
	}
}

// recount has the counts of a queue that is being read, while it goes on changing.
type recount struct {
	sizes map[string]quota.Size // nil unless the queue is being read
	// The entries after read, up to last, are still to be read. gone has those of them that have
	// left the queue, because a page that is being read may still have them.
	read, last uint64
	gone       map[uint64]bool
}

func (r *recount) add(tenant string, change quota.Size) {
	size := r.sizes[tenant]
	r.sizes[strings.Clone(tenant)] = size.Plus(change) // the name is a part of a message
}

func (r *recount) change(seq uint64, tenant string, change quota.Size) {
	if seq > r.read && seq <= r.last {
		r.gone[seq] = true
		return
	}
	r.add(tenant, change)
}

// needsRecount reports whether the counts lack some changes of the queue. The caller holds s.mu.
func (s *Session) needsRecount() bool {
	return s.b.own.hasTenants.Load() && s.own.countsTenants() && s.own.parts.All() != s.queueSize()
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
	r := new(recount)
	s.own.recount = r
	b.wg.Go(func() {
		for again := true; again; {
			began := time.Now()
			pause := recountRetry
			if s.isComplete() {
				s.readForRecount(r)
				pause = expiryPause(began)
			}
			again = syncx.Sleep(b.life, pause)
			s.Visit(func() {
				again = again && s.charge.account != nil && s.needsRecount()
				if !again {
					s.own.recount = nil
				}
			})
		}
	})
}

// readForRecount reads the queue, and replaces the counts unless that fails.
func (s *Session) readForRecount(r *recount) {
	s.mu.Lock()
	needed := s.needsRecount()
	if needed {
		*r = recount{
			sizes: make(map[string]quota.Size), last: s.queue.Last(), gone: make(map[uint64]bool),
		}
	}
	s.mu.Unlock()
	if !needed {
		return
	}
	err := s.eachEntryAfter(s.b.life, 0, func(e *core.Entry) bool {
		if e.Seq > r.last {
			return false
		}
		r.read = e.Seq
		if !r.gone[e.Seq] {
			r.add(s.b.tenantOfMessage(e.Msg), quota.Size{Len: 1, Bytes: e.Msg.Cost()})
		}
		return true
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.charge.account != nil && s.own.countsTenants() {
		s.own.parts.Replace(r.sizes)
		s.ownChanged()
	}
	*r = recount{}
}

// ReviewWaiting implements tenancy.Engine.
func (b *tenantSource) ReviewWaiting() {
	b.own.hasTenants.Store(true)
	syncx.Notify(b.own.review)
}

// reviewWaiting serves ReviewWaiting until the broker stops.
func (b *Broker) reviewWaiting() {
	for {
		select {
		case <-b.own.review:
			b.reviewOwnQueues()
		case <-b.life.Done():
			return
		}
	}
}
