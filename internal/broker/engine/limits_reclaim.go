package engine

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// At a limit that queues share, a short queue takes its room from the longest ones; see
// quota/queues.go. Those may be on the disk or on another node, for which a publisher cannot wait.
// So the short queue gets its message at once, and one goroutine makes the room afterwards.

const (
	// reclaimPause is the least time between two rounds. The first one waits too, because the
	// account counts the message only after it has borrowed the room.
	reclaimPause = 10 * time.Millisecond
	// reclaimRetry is the pause after a round that has made no room.
	reclaimRetry = 250 * time.Millisecond
	// reclaimTimeout limits the wait for a store or another node.
	reclaimTimeout = 5 * time.Second
)

// repayDebts makes the room that accounts have borrowed, until the broker stops.
func (b *Broker) repayDebts() {
	for b.totals.debtors.Wait(b.life) && syncx.Sleep(b.life, reclaimPause) {
		began := time.Now()
		queues := b.clientQueues()
		pause := 10 * time.Since(began) // it has visited all sessions
		stuck := true
		// The account of all clients is the last, because the room that a tenant makes is room
		// there too.
		debtors := b.totals.debtors.Take()
		slices.SortFunc(debtors, func(x, y *quota.Account) int {
			return cmp.Compare(y.Tenant(), x.Tenant())
		})
		for _, a := range debtors {
			if b.repay(a, queues[a.Tenant()]) {
				stuck = false
			}
		}
		if stuck {
			pause += reclaimRetry
		}
		syncx.Sleep(b.life, pause)
	}
}

// repay takes one step to pay the debt of an account, whose queues on this node are given. It
// reports whether the debt is gone or has become smaller.
func (b *Broker) repay(a *quota.Account, queues []quota.ClientQueue) bool {
	longest := quota.LongestOf(queues)
	a.SetLongest(longest.Bytes)
	debt := a.Debt()
	if debt.Bytes == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(b.life, reclaimTimeout)
	defer cancel()
	// Nothing can be dropped from a queue whose messages are all in flight. The floor keeps the
	// short queues from paying in its place.
	floor := debt.Longest / 2
	var dropped int64
	switch {
	case a.Tenant() == "":
	case longest.Bytes >= debt.Longest && longest.IsSmall(debt.Limit):
		dropped = b.tenants.ReclaimOnFullest(ctx, a.Tenant(), debt.Bytes)
	default:
		dropped = b.tenants.ReclaimElsewhere(ctx, a.Tenant(), debt.Bytes, floor)
	}
	if dropped == 0 {
		drop := b.dropperFor(health.OfAccount(a))
		dropped = quota.MakeRoom(ctx, queues, debt.Bytes, floor, debt.Limit, drop)
	}
	a.Repay(dropped)
	if dropped < debt.Bytes {
		b.totals.debtors.Add(a)
	}
	return dropped > 0
}

// Reclaim implements tenancy.Engine.
func (b *tenantSource) Reclaim(ctx context.Context, a *quota.Account, bytes, floor int64) int64 {
	queues := (*Broker)(b).clientQueues()[a.Tenant()]
	a.SetLongest(quota.LongestOf(queues).Bytes)
	_, limit := a.SharedUse()
	drop := (*Broker)(b).dropperFor(health.OfAccount(a))
	return quota.MakeRoom(ctx, queues, bytes, floor, limit, drop)
}

// clientQueues returns the queues of clients that are not empty, by tenant. All of them are under
// "" too.
func (b *Broker) clientQueues() map[string][]quota.ClientQueue {
	queues := make(map[string][]quota.ClientQueue)
	add := func(tenant string, q quota.ClientQueue) {
		if q.Bytes > 0 {
			queues[""] = append(queues[""], q)
		}
		if q.Bytes > 0 && tenant != "" {
			queues[tenant] = append(queues[tenant], q)
		}
	}
	lists := b.listQueues()
	for q := range b.sessions.queues() {
		add(q.tenant, q.ClientQueue)
		if q.listed > lists[q.tenant].Bytes {
			q.ClientID = listPrefix + q.tenant
			q.Bytes = q.listed
			lists[q.tenant] = q.ClientQueue
		}
	}
	for tenant, list := range lists {
		add(tenant, list)
	}
	return queues
}

// chargedQueue is the queue of a client. Its Bytes leave out the listed ones.
type chargedQueue struct {
	quota.ClientQueue
	tenant string
	listed int64
}

// queues returns the queues of all clients, and wakes nobody. The loop's body runs without a lock.
func (r *Sessions) queues() iter.Seq[chargedQueue] {
	return func(yield func(chargedQueue) bool) {
		for _, s := range r.allLive() {
			var q chargedQueue
			s.Visit(func() {
				if bytes, hasAny := s.charge.Queued(); hasAny && s.own == nil {
					q = chargedQueue{quota.ClientQueue{
						ClientID: s.clientID, Bytes: bytes, Messages: s.queue.Len(),
						Oldest: s.firstArrival(),
					}, s.charge.Account().Tenant(), int64(s.queue.ListedBytes())}
				}
			})
			if q.Messages > 0 && !yield(q) {
				return
			}
		}
		for id, head := range r.sleeping() {
			q := chargedQueue{quota.ClientQueue{
				ClientID: id, Bytes: int64(head.size.Bytes - head.listed), Messages: head.size.Len,
				Oldest: head.arrivedAt,
			}, head.tenant, int64(head.listed)}
			if q.Messages > 0 && !yield(q) {
				return
			}
		}
	}
}

// firstArrival returns when the oldest message of the queue arrived. The caller holds s.mu.
func (s *Session) firstArrival() (at int64) {
	if paged := s.queue.Paged(); paged != nil {
		at = paged.ArrivedAt
	}
	s.queue.EntriesAfter(0, func(e *core.Entry) bool {
		at = core.Earlier(at, e.Msg.ArrivedAt())
		return false
	})
	return at
}

// dropperFor returns dropUnsent for one cause.
func (b *Broker) dropperFor(why health.Cause) quota.DropFunc {
	return func(ctx context.Context, id string, bytes int64) int64 {
		if tenant, isList := strings.CutPrefix(id, listPrefix); isList {
			return b.dropListed(ctx, tenant, bytes, why)
		}
		return b.dropUnsent(ctx, id, bytes, false, why)
	}
}

// dropUnsent drops unsent messages of a client at a limit that it shares with others, and returns
// their bytes. It drops only entries with the given value of Listed.
func (b *Broker) dropUnsent(ctx context.Context, id string, bytes int64, listed bool,
	why health.Cause,
) int64 {
	s := b.sessions.Wake(id).lockLive()
	if s == nil {
		return 0
	}
	defer s.mu.Unlock()
	return s.dropUnsent(ctx, unsentDrop{
		bytes: bytes, listed: listed, reason: metrics.DropBrokerFull, why: why,
	})
}

// unsentDrop says which messages Session.dropUnsent drops, and why.
type unsentDrop struct {
	bytes  int64
	listed bool // the value of Listed that the entries have
	reason metrics.DropReason
	why    health.Cause
	// while, unless it is nil, is called with the session's lock. The drop ends when it is false.
	while func() bool
}

// dropUnsent drops unsent messages until they have some bytes together, and returns their bytes.
// It starts with those in memory, and then with the oldest in the store. The caller holds s.mu,
// which dropUnsent releases meanwhile.
func (s *Session) dropUnsent(ctx context.Context, d unsentDrop) (dropped int64) {
	if !s.mayDrop() {
		return 0
	}
	wanted := func() bool { return dropped < d.bytes && (d.while == nil || d.while()) }
	decide := func(e *core.Entry) sweeps.Fate {
		if !wanted() || e.Listed != d.listed || !e.IsDroppable() {
			return sweeps.Keep
		}
		dropped += int64(e.Msg.Cost())
		return sweeps.Drop
	}
	s.sweepMemory(&sweeps.Sweep{Reason: d.reason, Cause: d.why, Decide: decide})
	if wanted() {
		// After an error, the next round makes up for what is missing.
		_ = s.awaitSweep(ctx, &sweeps.Sweep{
			Kind: sweeps.Ordered, Reason: d.reason, Cause: d.why, Wanted: wanted, Decide: decide,
		})
		d.bytes = 0 // ends the sweep, if it still runs
	}
	return dropped
}

// mayDrop reports whether entries can be removed now. The caller holds s.mu.
func (s *Session) mayDrop() bool {
	return s.mayChange() == nil && (!s.durable || !s.b.isStoreFailing(s.clientID))
}

// dropInMemory drops the entries in memory that choose selects. The caller holds s.mu.
func (s *Session) dropInMemory(why health.Cause, choose func(*core.Entry) bool) {
	s.sweepMemory(&sweeps.Sweep{
		Reason: metrics.DropBrokerFull, Cause: why, Decide: sweeps.If(choose, sweeps.Drop),
	})
}

func (s *Session) sweepMemory(w *sweeps.Sweep) {
	s.carryOut(w, w.ChooseInMemory(&s.queue)) // none is redelivered
	s.notifyIfQuiescent()
}
