package engine

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// At a limit that queues share, a short queue takes its space from the longest ones; see
// limits/quota_queues.go. Those may be on the disk or on another node, for which a publisher cannot
// wait. So the short queue gets its message at once, and one goroutine makes the space afterwards.

const (
	// reclaimPause is the least time between two rounds. The first one waits too, because the
	// account counts the message only after it has borrowed the space.
	reclaimPause = 10 * time.Millisecond
	// reclaimRetry is the pause after a round that has made no space.
	reclaimRetry = 250 * time.Millisecond
	// reclaimTimeout limits the wait for a store or another node.
	reclaimTimeout = 5 * time.Second
)

// repayDebts makes the space that accounts have borrowed, until the broker stops.
func (b *Broker) repayDebts() {
	for b.totals.debtors.Wait(b.life) && syncx.Sleep(b.life, reclaimPause) {
		began := time.Now()
		queues := b.clientQueues()
		pause := 10 * time.Since(began) // it has visited all sessions
		stuck := true
		// The account of all clients is the last, because the space that a tenant makes is space
		// there too.
		debtors := b.totals.debtors.Take()
		slices.SortFunc(debtors, func(x, y *limits.Account) int {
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
func (b *Broker) repay(a *limits.Account, queues []limits.ClientQueue) bool {
	longest := limits.LongestOf(queues)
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
		drop := b.dropperFor(limits.CauseOfAccount(a))
		dropped = limits.FreeSpace(ctx, queues, debt.Bytes, floor, debt.Limit, drop)
	}
	a.Repay(dropped)
	if dropped < debt.Bytes {
		b.totals.debtors.Add(a)
	}
	return dropped > 0
}

// Reclaim implements limits.TenantEngine.
func (b *tenantSource) Reclaim(ctx context.Context, a *limits.Account, bytes, floor int64) int64 {
	queues := (*Broker)(b).clientQueues()[a.Tenant()]
	a.SetLongest(limits.LongestOf(queues).Bytes)
	_, limit := a.SharedUse()
	drop := (*Broker)(b).dropperFor(limits.CauseOfAccount(a))
	return limits.FreeSpace(ctx, queues, bytes, floor, limit, drop)
}

// clientQueues returns the queues of clients that are not empty, by tenant. All of them are under
// "" too.
func (b *Broker) clientQueues() map[string][]limits.ClientQueue {
	queues := make(map[string][]limits.ClientQueue)
	add := func(tenant string, q limits.ClientQueue) {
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
	limits.ClientQueue
	tenant string
	listed int64
}

// queues returns the queues of all clients, and wakes nobody. The loop's body runs without a lock.
func (r *Sessions) queues() iter.Seq[chargedQueue] {
	return func(yield func(chargedQueue) bool) {
		for _, s := range r.liveClients() {
			var q chargedQueue
			s.Visit(func() {
				if bytes, hasAny := s.charge.Queued(); hasAny {
					q = chargedQueue{limits.ClientQueue{
						ClientID: s.clientID, Bytes: bytes, Messages: s.queue.Len(),
						Oldest: s.queue.firstArrival(),
					}, s.charge.Account().Tenant(), int64(s.queue.ListedBytes())}
				}
			})
			if q.Messages > 0 && !yield(q) {
				return
			}
		}
		for id, head := range r.sleeping() {
			q := chargedQueue{limits.ClientQueue{
				ClientID: id, Bytes: int64(head.size.Bytes - head.listed), Messages: head.size.Len,
				Oldest: head.arrivedAt,
			}, head.tenant, int64(head.listed)}
			if q.Messages > 0 && !yield(q) {
				return
			}
		}
	}
}

// dropperFor returns dropUnsent for one cause.
func (b *Broker) dropperFor(why limits.Cause) limits.DropFunc {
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
	why limits.Cause,
) int64 {
	s := b.sessions.Wake(id).lockLive()
	if s == nil {
		return 0
	}
	defer s.unlock()
	return s.dropUnsent(ctx, unsentDrop{
		bytes: bytes, listed: listed, reason: metrics.DropBrokerFull, why: why,
	})
}

// unsentDrop says which messages Session.dropUnsent drops, and why.
type unsentDrop struct {
	bytes  int64
	listed bool // the value of Listed that the entries have
	reason metrics.DropReason
	why    limits.Cause
	// while, unless it is nil, is called with the session's lock. The drop ends when it is false.
	while func() bool
}

// dropUnsent drops unsent messages until they have some bytes together, and returns their bytes.
// It starts with those in memory, and then with the oldest in the store. The caller holds s.mu,
// which dropUnsent releases meanwhile.
func (s *Session) dropUnsent(ctx context.Context, d unsentDrop) (dropped int64) {
	if s.mayRemove() != nil {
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
	w := &sweeps.Sweep{
		Kind: sweeps.Ordered, Reason: d.reason, Cause: d.why, Wanted: wanted, Decide: decide,
	}
	s.queue.sweepMemory(w, math.MaxUint64)
	if wanted() {
		// After an error, the next round makes up for what is missing.
		_ = s.queue.awaitSweep(ctx, w)
		d.bytes = 0 // ends the sweep, if it still runs
	}
	return dropped
}

// mayRemove returns nil if entries can be removed now. The caller holds s.mu.
func (s *Session) mayRemove() error {
	err := s.mayChange()
	if err == nil && s.durable && s.b.isStoreFailing(s.clientID) {
		return errCannotStoreChange
	}
	return err
}
